//! The version, capacity and claims that an agent reports about its spoke.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use muster_api::cluster::{ManagedClusterClaim, ManagedClusterStatus, ManagedClusterVersion};
use muster_apimachinery::quantity::Quantity;

/// Claims beyond the reserved ones. The first by name are kept.
const MAX_CUSTOM_CLAIMS: usize = 20;
/// The limit of the ManagedCluster's schema, in characters.
const MAX_CLAIM_VALUE: usize = 1024;
/// Nodes can name any number of extended resources.
const MAX_RESOURCES: usize = 256;
const RESERVED_CLAIMS: [&str; 4] = [
    "id.k8s.io",
    "kubeversion.open-cluster-management.io",
    "platform.open-cluster-management.io",
    "product.open-cluster-management.io",
];
/// Label on a ClusterClaim: the agent does not report it to the hub.
const SPOKE_ONLY_LABEL: &str = "open-cluster-management.io/spoke-only";

/// A summary of a spoke. Its size is bounded, however many nodes and claims are added.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    version: String,
    capacity: BTreeMap<String, Quantity>,
    allocatable: BTreeMap<String, Quantity>,
    reserved: BTreeMap<String, String>,
    custom: BTreeMap<String, String>,
}

impl Inventory {
    /// Starts the summary of a spoke with this version of Kubernetes.
    pub fn new(version: String) -> Self {
        Self {
            version,
            ..Self::default()
        }
    }

    /// Adds a node. A cordoned node has capacity, but nothing allocatable.
    pub fn add_node(&mut self, node: &Node) {
        let Some(status) = &node.status else { return };
        add(&mut self.capacity, status.capacity.as_ref());
        if node
            .spec
            .as_ref()
            .is_none_or(|spec| spec.unschedulable != Some(true))
        {
            add(&mut self.allocatable, status.allocatable.as_ref());
        }
    }

    /// Adds a ClusterClaim or ClusterProperty, replacing an earlier one of the same name.
    pub fn add_claim(&mut self, claim: &ObjectMeta, value: &str) {
        let hidden = claim
            .labels
            .as_ref()
            .is_some_and(|all| all.contains_key(SPOKE_ONLY_LABEL));
        // The hub would reject the whole status for one invalid value.
        if hidden || !(1..=MAX_CLAIM_VALUE).contains(&value.chars().count()) {
            return;
        }
        let name = claim.name.clone().unwrap_or_default();
        if RESERVED_CLAIMS.contains(&&*name) {
            self.reserved.insert(name, value.to_owned());
            return;
        }
        self.custom.insert(name, value.to_owned());
        if self.custom.len() > MAX_CUSTOM_CLAIMS {
            self.custom.pop_last();
        }
    }

    /// Writes the summary into a status. Capacity that another controller added is kept.
    pub fn report(&self, status: &mut ManagedClusterStatus) {
        let text =
            |(name, sum): (&String, &Quantity)| (name.clone(), QuantityText(sum.to_string()));
        let claim = |(name, value): (&String, &String)| ManagedClusterClaim {
            name: name.clone(),
            value: value.clone(),
        };
        status.version = Some(ManagedClusterVersion {
            kubernetes: self.version.clone(),
        });
        status.capacity.extend(self.capacity.iter().map(text));
        status.allocatable = self.allocatable.iter().map(text).collect();
        status.cluster_claims = self
            .reserved
            .iter()
            .chain(&self.custom)
            .map(claim)
            .collect();
    }
}

fn add(sums: &mut BTreeMap<String, Quantity>, resources: Option<&BTreeMap<String, QuantityText>>) {
    for (name, text) in resources.into_iter().flatten() {
        let Ok(amount) = Quantity::parse(&text.0) else {
            continue;
        };
        if let Some(sum) = sums.get_mut(name) {
            *sum = sum.checked_add(amount).unwrap_or(*sum);
        } else if sums.len() < MAX_RESOURCES {
            sums.insert(name.clone(), amount);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_cordoned_node_counts_only_as_capacity() {
        let mut inventory = Inventory::new("v1.33.0".to_owned());
        for unschedulable in [false, false, true] {
            let resources = json!({"cpu": "1500m", "memory": "2Gi"});
            let node = json!({"spec": {"unschedulable": unschedulable}, "status": {"capacity": resources, "allocatable": resources}});
            inventory.add_node(&from_value(node).unwrap());
        }
        let old = json!({"capacity": {"sockets": "2"}, "allocatable": {"gpu": "1"}});
        let mut status = from_value(old).unwrap();
        inventory.report(&mut status);
        assert_eq!(
            json!(status.capacity),
            json!({"cpu": "4500m", "memory": "6Gi", "sockets": "2"})
        );
        assert_eq!(
            json!(status.allocatable),
            json!({"cpu": "3", "memory": "4Gi"})
        );
    }

    #[test]
    fn reserved_claims_come_first_and_the_others_are_limited() {
        let mut inventory = Inventory::default();
        let metadata = |name: &str| from_value(json!({"name": name})).unwrap();
        for number in (0..25).rev() {
            inventory.add_claim(&metadata(&format!("c{number:02}")), "claim");
        }
        inventory.add_claim(&metadata("c00"), "property");
        inventory.add_claim(&metadata(RESERVED_CLAIMS[2]), "x");
        inventory.add_claim(&metadata(RESERVED_CLAIMS[0]), "x");
        inventory.add_claim(&metadata("a-long"), &"x".repeat(1025));
        let hidden = json!({"name": "a-hidden", "labels": {SPOKE_ONLY_LABEL: ""}});
        inventory.add_claim(&from_value(hidden).unwrap(), "x");
        let mut status = ManagedClusterStatus::default();
        inventory.report(&mut status);
        let names: Vec<_> = status
            .cluster_claims
            .iter()
            .map(|claim| &*claim.name)
            .collect();
        assert_eq!(names[..3], [RESERVED_CLAIMS[0], RESERVED_CLAIMS[2], "c00"]);
        assert_eq!((names.len(), names[21]), (22, "c19"));
        assert_eq!(status.cluster_claims[2].value, "property");
    }
}
