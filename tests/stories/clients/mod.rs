//! Real clients against kube-apiserver and the embedded server. Each must succeed on both, and
//! print the same.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::Value;
use tokio::process::Command;

use crate::support::parts::Part;
use crate::support::{Servers, Story, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    once![
        every_difference_from_kube_apiserver_is_listed,
        kubectl_prints_the_same,
        an_old_kubectl_prints_the_same,
        helm_installs_upgrades_rolls_back_and_uninstalls,
        a_controller_runtime_operator_reconciles,
        client_go_elects_leaders_and_watches_in_protobuf,
        the_python_client_decodes_every_response
    ]
}

fn here() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stories/clients")
}

async fn output(command: &mut Command) -> Result<String> {
    let output = command
        .current_dir(here())
        .kill_on_drop(true)
        .output()
        .await?;
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(output.status.success(), "{command:?} failed:\n{out}{err}");
    Ok(out.into_owned())
}

/// Runs a client on both servers. Its output must contain `expected`.
async fn same_on_both(servers: &Servers, command: &mut Command, expected: &str) -> Result<()> {
    let (real, embedded) = (
        servers.own_api_server().await?,
        servers.own_embedded().await?,
    );
    let mut transcripts = Vec::new();
    for cluster in [real.cluster(), embedded.cluster()] {
        let home = servers.new_dir(&unique_name("client"))?;
        transcripts.push(
            output(
                command
                    .env("KUBECONFIG", cluster.kubeconfig())
                    .env("HOME", home),
            )
            .await?,
        );
    }
    let (real, embedded) = (&transcripts[0], &transcripts[1]);
    let pairs = real.lines().zip(embedded.lines());
    let same = pairs.take_while(|(a, b)| a == b).count();
    let excerpt = |transcript: &str| {
        let lines = transcript.lines().skip(same.saturating_sub(5));
        lines.take(15).collect::<Vec<_>>().join("\n")
    };
    ensure!(
        real == embedded,
        "line {} differs.\n--- real\n{}\n--- embedded\n{}",
        same + 1,
        excerpt(real),
        excerpt(embedded)
    );
    ensure!(
        embedded.contains(expected),
        "no {expected:?} in:\n{embedded}"
    );
    Ok(())
}

async fn script(servers: &Servers, file: &str, client: Part, expected: &str) -> Result<()> {
    let mut command = Command::new("bash");
    command
        .arg(file)
        .env("CLIENT", servers.part(client)?)
        .env("KUBECTL", servers.kubectl()?);
    same_on_both(servers, &mut command, expected).await
}

fn go_client(servers: &Servers, name: &str) -> Result<Command> {
    Ok(Command::new(servers.part(Part::GoClients)?.join(name)))
}

async fn every_difference_from_kube_apiserver_is_listed(servers: Arc<Servers>) -> Result<()> {
    let mut command = go_client(&servers, "differential")?;
    let (real, embedded) = (
        servers.own_api_server().await?,
        servers.own_embedded().await?,
    );
    let report = output(
        command
            .arg("differential")
            .args([real.cluster().kubeconfig(), embedded.cluster().kubeconfig()]),
    )
    .await?;
    // `tests/run` repeats this line at its end.
    println!(
        "differential test: {}",
        report.lines().last().unwrap_or_default()
    );
    let listed: Vec<Value> = serde_saphyr::from_str(include_str!("differential/differences.yaml"))?;
    let page = std::fs::read_to_string(here().join("../../../docs/embedded-api.md"))?;
    for id in listed
        .iter()
        .filter_map(|difference| difference["id"].as_str())
    {
        ensure!(
            page.contains(&format!("| `{id}` |")),
            "docs/embedded-api.md lacks {id}"
        );
    }
    Ok(())
}

async fn kubectl_prints_the_same(servers: Arc<Servers>) -> Result<()> {
    script(
        &servers,
        "kubectl.sh",
        Part::Kubectl,
        "successfully rolled out",
    )
    .await
}

async fn an_old_kubectl_prints_the_same(servers: Arc<Servers>) -> Result<()> {
    script(
        &servers,
        "kubectl.sh",
        Part::OldKubectl,
        "successfully rolled out",
    )
    .await
}

async fn helm_installs_upgrades_rolls_back_and_uninstalls(servers: Arc<Servers>) -> Result<()> {
    script(&servers, "helm.sh", Part::Helm, "configmap/post-rollback").await
}

async fn a_controller_runtime_operator_reconciles(servers: Arc<Servers>) -> Result<()> {
    same_on_both(&servers, &mut go_client(&servers, "operator")?, "finalized").await
}

async fn client_go_elects_leaders_and_watches_in_protobuf(servers: Arc<Servers>) -> Result<()> {
    same_on_both(
        &servers,
        &mut go_client(&servers, "informers")?,
        "deleted 0 2\nleading",
    )
    .await
}

async fn the_python_client_decodes_every_response(servers: Arc<Servers>) -> Result<()> {
    let mut command = Command::new("python3");
    command
        .arg("python.py")
        .env("PYTHONPATH", servers.part(Part::PythonClient)?);
    same_on_both(&servers, &mut command, "DELETED 3").await
}
