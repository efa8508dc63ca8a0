//! One cluster of the operator's fleet.

use anyhow::Result;
use serde_json::{Value, json};

use super::census::{self, DEFINITION, Object};
use super::cloud::{self, TENANT};
use super::ledger::Ledger;
use super::release::{self, Names};
use super::versions::Versions;
use crate::support::live::LIMIT;
use crate::support::{Rest, eventually};

pub(super) const RECORDS: &str = "/apis/work.open-cluster-management.io/v1/appliedmanifestworks";

pub(super) struct Spoke {
    pub(super) name: &'static str,
    pub(super) rest: Rest,
    pub(super) ledger: Ledger,
    pub(super) versions: Versions,
}

impl Spoke {
    pub(super) fn new(name: &'static str, rest: Rest) -> Self {
        let (ledger, versions) = Default::default();
        Self {
            name,
            rest,
            ledger,
            versions,
        }
    }

    /// Shows the cluster to its ledger, and returns what that has noticed.
    pub(super) async fn observe(&mut self, names: Names) -> Result<Vec<String>> {
        // The list of a CRD's objects can fail while the CRD comes or goes.
        let objects = eventually(LIMIT, "a census", || census::take(&self.rest, names)).await?;
        let mut lines = self.ledger.observe(objects);
        let lost = (self.versions).observe(census::releases(&self.rest, names).await?);
        lines.extend(lost.into_iter().map(|it| self.ledger.lose(it)));
        Ok(lines)
    }

    /// Creates objects as kubectl would. That saves a discovery for each new CRD.
    pub(super) async fn create(&self, objects: &[Value]) -> Result<()> {
        for object in objects {
            let path = release::collection_of(object);
            let create = || async { self.rest.post(&path, object).await?.created() };
            eventually(LIMIT, &format!("{path} to take an object"), create).await?;
        }
        Ok(())
    }

    /// Returns an object that the apply of this step has brought, by a part of its name.
    pub(super) fn applied(&self, part: &str, step: usize) -> Option<&Object> {
        let mut found = (self.ledger.objects.iter()).filter(|it| it.name.contains(part));
        found.find(|it| it.stamp.as_ref().is_some_and(|it| it.step == step))
    }

    /// Returns the data that users put into the apply of this step. Elsewhere, new data could arrive
    /// between an agent's last check and its deletion, which no program can prevent.
    pub(super) fn new_data(
        &self,
        names: Names,
        app: &str,
        namespace: &str,
        step: usize,
    ) -> Vec<Value> {
        let live = &self.ledger.objects;
        let empty = |name: &str| {
            let is_filled = live.iter().any(|it| it.is_in(name));
            self.applied(name, step).filter(|_| !is_filled)
        };
        let mut objects = Vec::new();
        if empty(&format!("{DEFINITION} {}", names.definition(app))).is_some() {
            objects.push(release::widget(names, app));
        }
        if self.applied(&format!(" {namespace}/"), step).is_some()
            && !self.ledger.has(&format!("ConfigMap {namespace}/notes"))
        {
            objects.push(release::notes(namespace));
        }
        if let Some(tenant) = empty(&format!("{TENANT} {app}")) {
            objects.extend(cloud::possessions(names, app, &tenant.uid, step));
        }
        objects
    }

    /// Removes the agent's records, so that the next seed finds a cluster without an agent.
    pub(super) async fn remove_records(&self) -> Result<()> {
        for record in census::list(&self.rest, RECORDS).await? {
            let path = format!("{RECORDS}/{}", record["name"].as_str().unwrap_or_default());
            // Both get a 404 if the record was going already.
            let unblock = json!({"metadata": {"finalizers": null}});
            self.rest.merge_patch(&path, &unblock).await?;
            self.rest.delete(&path).await?;
        }
        Ok(())
    }
}
