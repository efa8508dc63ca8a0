//! A user, who talks to the servers without a network in between.

use anyhow::Result;
use http::{Method, Request};
use kube::Client;
use serde_json::{Value, json};

use crate::ledger::Ledger;
use crate::objects::{self, Fields, PLACEMENT_NAMES, Resource, SET, cluster_name, work_name};
use crate::plan::{Action, CLUSTERS, Settings};

pub(crate) struct User<'a> {
    /// A client of the server at [`Action::place`].
    pub(crate) client: &'a Client,
    pub(crate) settings: Settings,
    pub(crate) ledger: &'a mut Ledger,
    /// Whether the hub would hold back a removal of the set from all clusters.
    pub(crate) is_braked: bool,
}

impl User<'_> {
    /// Lets a work that its agent holds go back to what the backup has.
    pub(crate) async fn send_back(&mut self, work: &Value, id: u64) -> Result<()> {
        let cluster = work.text("/metadata/namespace");
        let approval = format!("{}@{id}", work["metadata"]["generation"]);
        let patch = json!({"metadata": {"annotations": {"muster.dev/send-back": approval}}});
        let works = Collection::new(self.client, objects::WORKS, cluster);
        works.patch(work.name(), &patch).await?;
        let work = (cluster.to_owned(), work.name().to_owned());
        self.ledger.intent.send_back(work);
        Ok(())
    }

    /// Does what is possible. An action on an object that is missing or being deleted does nothing.
    pub(crate) async fn act(&mut self, action: &Action, version: u64) -> Result<()> {
        let client = self.client;
        let works = |cluster| Collection::new(client, objects::WORKS, &cluster_name(cluster));
        let config_maps = Collection::new(client, objects::CONFIG_MAPS, "default");
        let sets = Collection::new(client, objects::SETS, "default");
        match *action {
            Action::PutWork(cluster, work, ref contents) => {
                let (name, place) = (work_name(work), cluster_name(cluster));
                let work = objects::work(&name, version, contents);
                if works(cluster).put(&work).await? {
                    let key =
                        |it: &Value| (place.clone(), it.text("/kind").into(), it.name().into());
                    let keys = work.manifests().iter().map(key).collect();
                    self.ledger
                        .intent
                        .set_work((place, name), Some((version, keys)));
                }
            }
            Action::DeleteWork(cluster, work) => {
                works(cluster).delete(&work_name(work)).await?;
                let work = (cluster_name(cluster), work_name(work));
                self.ledger.intent.set_work(work, None);
            }
            Action::Touch(_, work) => {
                let patch = json!({"metadata": {"labels": {"touched": version.to_string()}}});
                config_maps.patch(&work_name(work), &patch).await?;
            }
            Action::Drift(_, work) => {
                let patch = json!({"data": {"text": "drift"}});
                config_maps.patch(&work_name(work), &patch).await?;
            }
            Action::DeleteObject(_, work) => {
                let name = work_name(work);
                let uid = config_maps.get(&name).await?.map(|it| it.uid().to_owned());
                self.ledger.deleted_objects.extend(uid);
                config_maps.delete(&name).await?;
            }
            Action::PutSet { healthy } => self.put_set(version, healthy).await?,
            Action::Undo => {
                if let [.., (version, healthy), _] = self.ledger.templates[..] {
                    self.put_set(version, healthy).await?;
                }
            }
            Action::Pause(paused) => sets.patch(SET, &objects::pause(paused)).await?,
            Action::DeleteSet => {
                if sets.get(SET).await?.is_some() {
                    sets.delete(SET).await?;
                    self.ledger.intent.withdraw_set_everywhere();
                }
            }
            Action::Select(cluster, selected) => {
                if self.label(cluster, selected).await? && !selected {
                    self.ledger.intent.withdraw_set(cluster);
                }
            }
            Action::UnlabelAll => {
                for cluster in 0..CLUSTERS {
                    // The hub may see each of them alone.
                    if self.label(cluster, false).await? {
                        self.ledger.intent.withdraw_set(cluster);
                    }
                }
            }
            Action::Placements(true) => self.put_placements("true").await?,
            Action::Placements(false) => {
                for name in PLACEMENT_NAMES {
                    Collection::new(client, objects::PLACEMENTS, "default")
                        .delete(name)
                        .await?;
                }
            }
            Action::MistypeSelector => {
                self.put_placements("treu").await?;
                // The user notices it before a brake lets go.
                if !self.is_braked {
                    self.ledger.intent.withdraw_set_everywhere();
                }
            }
            Action::Refer(reference) => {
                let refs = objects::placement_refs(reference, self.settings);
                sets.patch(SET, &json!({"spec": {"placementRefs": refs}}))
                    .await?;
                self.ledger.intent.reference = reference;
            }
            Action::Rule(_, exists) => {
                let rules = Collection::new(client, objects::RULES, "default");
                rules.put_or_delete(&objects::rule(), exists).await?;
            }
            Action::Crd(cluster, exists) => {
                if !exists {
                    self.ledger.deleted_crds.insert(cluster_name(cluster));
                }
                let crds = Collection::new(client, objects::CRDS, "");
                crds.put_or_delete(&objects::widget_crd(), exists).await?;
            }
        }
        Ok(())
    }

    /// Returns whether that has changed the cluster's label.
    async fn label(&mut self, cluster: usize, selected: bool) -> Result<bool> {
        let patch = json!({"metadata": {"labels": {"selected": selected.to_string()}}});
        let clusters = Collection::new(self.client, objects::MANAGED_CLUSTERS, "");
        clusters.patch(&cluster_name(cluster), &patch).await?;
        let unlabelled = &mut self.ledger.intent.unlabelled;
        Ok(if selected {
            unlabelled.remove(&cluster)
        } else {
            unlabelled.insert(cluster)
        })
    }

    async fn put_placements(&self, selected: &str) -> Result<()> {
        let placements = Collection::new(self.client, objects::PLACEMENTS, "default");
        for name in PLACEMENT_NAMES {
            placements.put(&objects::placement(name, selected)).await?;
        }
        Ok(())
    }

    async fn put_set(&mut self, version: u64, healthy: bool) -> Result<()> {
        let collection = |resource| Collection::new(self.client, resource, "default");
        self.put_placements("true").await?;
        let refs = objects::placement_refs(self.ledger.intent.reference, self.settings);
        let set = objects::set(version, healthy, &refs);
        collection(objects::SETS).put(&set).await?;
        self.ledger.templates.push((version, healthy));
        Ok(())
    }
}

struct Collection<'a> {
    client: &'a Client,
    path: String,
}

impl<'a> Collection<'a> {
    fn new(client: &'a Client, resource: Resource, namespace: &str) -> Self {
        let path = resource.path(namespace);
        Self { client, path }
    }

    /// Returns `None` if the object does not exist.
    async fn call(&self, method: Method, name: &str, body: &Value) -> Result<Option<Value>> {
        let content_type = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let request = Request::builder()
            .method(method)
            .uri(format!("{}/{name}", self.path).trim_end_matches('/'))
            .header("content-type", content_type);
        let body = if body.is_null() {
            Vec::new()
        } else {
            body.to_string().into()
        };
        match self.client.request(request.body(body)?).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => Ok(None),
            result => Ok(Some(result?)),
        }
    }

    async fn get(&self, name: &str) -> Result<Option<Value>> {
        self.call(Method::GET, name, &Value::Null).await
    }

    async fn patch(&self, name: &str, patch: &Value) -> Result<()> {
        self.call(Method::PATCH, name, patch).await.map(drop)
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.call(Method::DELETE, name, &Value::Null)
            .await
            .map(drop)
    }

    /// Creates or updates an object. Returns `false` if it is being deleted.
    async fn put(&self, object: &Value) -> Result<bool> {
        let written = match self.get(object.name()).await? {
            None => self.call(Method::POST, "", object).await?,
            Some(stored) if stored.is_deleting() => None,
            Some(_) => self.call(Method::PATCH, object.name(), object).await?,
        };
        Ok(written.is_some())
    }

    async fn put_or_delete(&self, object: &Value, exists: bool) -> Result<()> {
        if exists {
            self.put(object).await.map(drop)
        } else {
            self.delete(object.name()).await
        }
    }
}
