//! Whether the operator of a custom resource destroys data when that is deleted.
//!
//! By default, a resource with a finalizer is data. A table lists the kinds for which that rule is
//! wrong in either direction, and a hub can extend the table. The hub's kinds travel as entries of
//! `manifestConfigs` that match no object, as its health rules do.

use std::fmt;

use muster_api::work::ManifestConfigOption;
use muster_apimachinery::validation::is_dns_subdomain;
use muster_contract::entries::{DATA_KINDS, GROUP, HARMLESS_KINDS};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::protection::is_custom;

/// The most kinds in each list of a hub.
pub const MAX_KINDS: usize = 100;
const MAX_KIND_LENGTH: usize = 63;

/// Their operators destroy data, at least in some setups, without a finalizer.
const DATA: [&str; 4] = [
    "KafkaTopic.kafka.strimzi.io",
    "VolumeSnapshot.snapshot.storage.k8s.io",
    "VolumeSnapshotContent.snapshot.storage.k8s.io",
    "postgresql.acid.zalan.do",
];

/// Kinds that are configuration. Their finalizers remove only what the same manifest would create again.
const HARMLESS: [&str; 28] = [
    // Routes
    "*.configuration.konghq.com",
    "*.elbv2.k8s.aws",
    "*.gateway.envoyproxy.io",
    "*.gateway.networking.k8s.io",
    "*.networking.istio.io",
    "*.route.openshift.io",
    "*.traefik.io",
    "ServiceNetworkEndpointGroup.networking.gke.io",
    // Monitors
    "*.monitoring.coreos.com",
    "GrafanaDashboard.grafana.integreatly.org",
    "GrafanaDatasource.grafana.integreatly.org",
    "VMPodScrape.operator.victoriametrics.com",
    "VMRule.operator.victoriametrics.com",
    "VMServiceScrape.operator.victoriametrics.com",
    // Policies
    "*.constraints.gatekeeper.sh",
    "*.kyverno.io",
    "*.security.istio.io",
    "*.templates.gatekeeper.sh",
    "CiliumClusterwideNetworkPolicy.cilium.io",
    "CiliumNetworkPolicy.cilium.io",
    // Scaling, certificates, and copies of what is stored elsewhere
    "*.acme.cert-manager.io",
    "*.autoscaling.k8s.io",
    "*.cert-manager.io",
    "*.keda.sh",
    "*.source.toolkit.fluxcd.io",
    "ClusterSecretStore.external-secrets.io",
    "ExternalSecret.external-secrets.io",
    "SecretStore.external-secrets.io",
];

/// The garbage collector's finalizers, which destroy nothing.
const COLLECTOR_FINALIZERS: [&str; 2] = ["foregroundDeletion", "orphan"];

/// What a hub adds to the table. An entry is `KIND.GROUP`, or `*.GROUP` for all kinds of a group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DataKinds {
    /// These are data, also without a finalizer.
    pub data: Vec<String>,
    /// The finalizers of these destroy no data.
    pub harmless: Vec<String>,
}

/// The table as it is built in.
pub static BUILT_IN: DataKinds = DataKinds {
    data: Vec::new(),
    harmless: Vec::new(),
};

/// What the table says about a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Each object is data.
    Data,
    /// No finalizer makes an object data.
    Harmless,
}

/// Why a custom resource is data by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hazard<'a> {
    /// It has this finalizer.
    Finalizer(&'a str),
    /// The table lists its kind.
    Kind,
}

/// What would go with the object.
impl fmt::Display for Hazard<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Finalizer(name) => write!(f, "whatever its finalizer {name} deletes"),
            Self::Kind => f.write_str("whatever its operator deletes"),
        }
    }
}

/// Returns whether a text can be an entry of the table.
pub fn is_entry(text: &str) -> bool {
    text.split_once('.').is_some_and(|(kind, group)| {
        let is_kind = kind.len() <= MAX_KIND_LENGTH
            && kind.starts_with(|it: char| it.is_ascii_alphabetic())
            && (kind.chars()).all(|it| it.is_ascii_alphanumeric() || it == '-');
        (is_kind || kind == "*") && is_dns_subdomain(group) && is_custom(group)
    })
}

/// Returns the first finalizer that an operator has put on an object.
pub fn operator_finalizer(object: &Value) -> Option<&str> {
    let all = object["metadata"]["finalizers"].as_array()?.iter();
    all.filter_map(Value::as_str)
        .find(|it| !COLLECTOR_FINALIZERS.contains(it))
}

/// An entry for the kind wins over one for its group, and `data` wins over `harmless`.
fn look_up<T: AsRef<str>>(data: &[T], harmless: &[T], group: &str, kind: &str) -> Option<Class> {
    [kind, "*"].into_iter().find_map(|kind| {
        let is_meant = |entry: &T| {
            let parts = entry.as_ref().split_once('.');
            parts.is_some_and(|it| it.0.eq_ignore_ascii_case(kind) && it.1 == group)
        };
        let as_data = data.iter().any(is_meant).then_some(Class::Data);
        as_data.or_else(|| harmless.iter().any(is_meant).then_some(Class::Harmless))
    })
}

impl DataKinds {
    /// Reads the `manifestConfigs` of a work.
    pub fn of(entries: &[ManifestConfigOption]) -> Self {
        let names = |resource: &str| {
            let all = entries.iter().map(|it| &it.resource_identifier);
            let own = all.filter(|it| it.group == GROUP && it.resource == resource);
            let names = own.map(|it| it.name.clone()).filter(|it| is_entry(it));
            names.take(MAX_KINDS).collect()
        };
        Self {
            data: names(DATA_KINDS),
            harmless: names(HARMLESS_KINDS),
        }
    }

    /// Returns the entries for `manifestConfigs`.
    pub fn entries(&self) -> Vec<Value> {
        let data = self.data.iter().map(|it| (DATA_KINDS, it));
        let harmless = self.harmless.iter().map(|it| (HARMLESS_KINDS, it));
        let entry = |(resource, name)| {
            let id = json!({"group": GROUP, "resource": resource, "name": name});
            json!({"resourceIdentifier": id})
        };
        data.chain(harmless).map(entry).collect()
    }

    /// Returns whether the hub adds nothing.
    pub const fn is_empty(&self) -> bool {
        self.data.is_empty() && self.harmless.is_empty()
    }

    /// Looks a kind up. The hub's entries go first.
    pub fn class(&self, group: &str, kind: &str) -> Option<Class> {
        look_up(&self.data, &self.harmless, group, kind)
            .or_else(|| look_up(&DATA, &HARMLESS, group, kind))
    }

    /// Returns why an object of this kind is data, whatever it owns. Its metadata is enough.
    pub fn hazard<'a>(&self, group: &str, kind: &str, object: &'a Value) -> Option<Hazard<'a>> {
        if !is_custom(group) {
            return None;
        }
        let finalizer = operator_finalizer(object).map(Hazard::Finalizer);
        match self.class(group, kind) {
            Some(Class::Data) => finalizer.or(Some(Hazard::Kind)),
            Some(Class::Harmless) => None,
            None => finalizer,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::subsequence;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn with(finalizers: &[&str]) -> Value {
        json!({"metadata": {"finalizers": finalizers}})
    }

    #[test]
    fn a_finalizer_makes_a_custom_resource_data_unless_the_table_says_otherwise() {
        let (held, free) = (with(&["orphan", "a.org/b"]), with(&["foregroundDeletion"]));
        let by_finalizer = Some(Hazard::Finalizer("a.org/b"));
        for (group, kind, object, expected) in [
            ("rds.example.org", "Instance", &held, by_finalizer),
            ("rds.example.org", "Instance", &free, None),
            ("acid.zalan.do", "postgresql", &free, Some(Hazard::Kind)),
            ("gateway.networking.k8s.io", "HTTPRoute", &held, None),
            ("external-secrets.io", "PushSecret", &held, by_finalizer),
            ("networking.k8s.io", "Ingress", &held, None),
            ("", "Service", &held, None),
        ] {
            assert_eq!(BUILT_IN.hazard(group, kind, object), expected, "{kind}");
        }
    }

    #[test]
    fn an_entry_names_a_kind_of_a_custom_group() {
        assert!(DATA.into_iter().chain(HARMLESS).all(is_entry));
        for bad in ["Db", "Db.", ".a.org", "a.org/v1/Db", "Db.*", "Job.batch"] {
            assert!(!is_entry(bad), "{bad}");
        }
    }

    #[test]
    fn a_work_has_a_limited_number_of_kinds() {
        let many = DataKinds {
            data: (0..=MAX_KINDS).map(|it| format!("K{it}.a.org")).collect(),
            harmless: Vec::new(),
        };
        let entries: Vec<_> = serde_json::from_value(many.entries().into()).unwrap();
        assert_eq!(DataKinds::of(&entries).data, many.data[..MAX_KINDS]);
    }

    const ENTRIES: [&str; 4] = ["ScaledJob.keda.sh", "*.keda.sh", "B.keda.sh", "*.a.keda.sh"];

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(78),
            ..ProptestConfig::default()
        })]

        #[test]
        fn the_narrowest_entry_of_the_hub_decides_and_reaches_the_agent(
            data in subsequence(ENTRIES.to_vec(), 0..=4),
            harmless in subsequence(ENTRIES.to_vec(), 0..=4),
        ) {
            let owned = |all: &[&str]| all.iter().map(ToString::to_string).collect();
            let kinds = DataKinds { data: owned(&data), harmless: owned(&harmless) };
            let entries: Vec<_> = serde_json::from_value(kinds.entries().into()).unwrap();
            prop_assert_eq!(&DataKinds::of(&entries), &kinds);
            let is_data = data.contains(&ENTRIES[0])
                || !harmless.contains(&ENTRIES[0]) && data.contains(&ENTRIES[1]);
            let object = with(&["finalizer.keda.sh"]);
            prop_assert_eq!(kinds.hazard("keda.sh", "ScaledJob", &object).is_some(), is_data);
        }
    }
}
