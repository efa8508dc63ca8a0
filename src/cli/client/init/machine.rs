//! The settings and the systemd unit of a hub or an agent on a machine.

use std::path::Path;

use super::answers::{Answers, Plan, Transport};
use crate::cli::join::settings_file::{self, Works};
use muster_settings::{Cluster, ClusterAccess};

/// Both units are made from this one, so they share its sandbox.
const AGENT_UNIT: &str = include_str!("../../../../deploy/systemd/muster-agent.service");
const AGENT_DIR: &str = "/var/lib/muster-agent";

pub(super) fn plan(answers: &Answers) -> Plan {
    let Some(name) = &answers.cluster else {
        let mut plan = service("hub", hub_settings(answers), hub_unit());
        plan.steps
            .push("muster token create --config /etc/muster/hub.toml".to_owned());
        return plan;
    };
    let settings = agent_settings(name, answers)
        + &settings_file::queries_section(answers.queries.as_deref())
        + &settings_file::telemetry_section();
    let mut plan = service("agent", settings, without(AGENT_UNIT, &["hub.kubeconfig"]));
    let kubeconfig = "/etc/muster/cluster.kubeconfig";
    let join = [
        format!("install -D -m 600 KUBECONFIG_OF_THE_CLUSTER {kubeconfig}"),
        "# Add these flags to the command that `muster token create` prints on the hub:".to_owned(),
        format!("muster join … --name {name} --dir {AGENT_DIR} --kubeconfig {kubeconfig} --no-run"),
    ];
    plan.steps.splice(..0, join);
    plan
}

fn service(role: &str, settings: String, unit: String) -> Plan {
    Plan {
        files: vec![
            (format!("{role}.toml"), settings),
            (format!("muster-{role}.service"), unit),
        ],
        steps: vec![
            format!("install -D -m 644 {role}.toml /etc/muster/{role}.toml"),
            format!("install -m 644 muster-{role}.service /etc/systemd/system/"),
            format!("systemctl enable --now muster-{role}"),
        ],
    }
}

fn agent_settings(name: &str, answers: &Answers) -> String {
    let cluster = Cluster {
        name: name.to_owned(),
        access: ClusterAccess::Kubeconfig {
            file: Some("/run/credentials/muster-agent.service/cluster.kubeconfig".into()),
            context: None,
        },
        labels: [].into(),
    };
    let works = match (&answers.broker, &answers.grpc) {
        (Some(broker), _) => Works::Mqtt(broker),
        (_, Some(server)) => Works::Grpc(server),
        _ => Works::Api,
    };
    settings_file::render(Path::new(AGENT_DIR), &cluster, works)
}

fn hub_settings(answers: &Answers) -> String {
    let host = answers.host.as_deref().unwrap_or_default();
    let transport = match answers.transport {
        Transport::Mqtt => {
            "\n[transport]\ndriver = \"mqtt\"\n\n[broker]\nlisten = \"0.0.0.0:8883\"\nuse_hub_ca = true\n"
        }
        Transport::Grpc => {
            "\n[transport]\ndriver = \"grpc\"\n\n[grpc]\nlisten = \"0.0.0.0:8090\"\n"
        }
        Transport::Kube => "",
    };
    let defaults = answers.defaults.as_ref();
    let defaults = defaults.map_or_else(String::new, |it| format!("defaults = \"{it}\"\n"));
    format!(
        "# Start the hub with `muster hub --config` and this file.\n\n[hub]\nlisten = \"0.0.0.0:6443\"\n\
         names = [\"{host}\"]\ndata_dir = \"/var/lib/muster-hub\"\n{defaults}{transport}"
    )
}

fn hub_unit() -> String {
    let unit = without(AGENT_UNIT, &["#", "LoadCredential="]);
    unit.replace(
        "delivers manifests to the cluster of this machine",
        "keeps the works of a fleet",
    )
    .replace("agent", "hub")
    .replace("\n\n\n", "\n\n")
    .trim_start()
    .to_owned()
}

/// Drops the lines that contain one of `texts`.
fn without(unit: &str, texts: &[&str]) -> String {
    let lines = unit.split_inclusive('\n');
    lines
        .filter(|line| !texts.iter().any(|text| line.contains(text)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hubs_unit_runs_the_hub_in_its_data_directory() {
        let unit = hub_unit();
        for line in [
            "Description=muster hub: keeps the works of a fleet",
            "ExecStart=muster hub --config /etc/muster/hub.toml",
            "StateDirectory=muster-hub",
            "ProtectSystem=strict",
        ] {
            assert!(unit.lines().any(|own| own == line), "{line}\n{unit}");
        }
        assert!(!unit.contains("kubeconfig"), "{unit}");
    }
}
