//! Reads a cluster on behalf of a work, which learns no more than its executor may.

use kube::api::ListParams;
use muster_work::executor::{Rights, Verb};
use muster_work::ownership::ObjectId;
use muster_work::removal::Contents;
use serde_json::Value;

use crate::cache::access::Reviews;
use crate::client::calls::ApiError;
use crate::client::spoke::{Spoke, Target};
use crate::env::Env;

/// What a work can see.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reader<'a> {
    env: &'a Env,
    rights: &'a Rights,
}

/// The result of a read.
#[derive(Debug)]
pub(crate) enum Sight {
    Found(Value),
    Absent,
    /// The executor may not read the object.
    Hidden,
}

/// The objects of a type in a namespace, which the executor may list.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Collection<'a> {
    spoke: &'a Spoke,
    type_: Target<'a>,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(env: &'a Env, rights: &'a Rights) -> Self {
        Self { env, rights }
    }

    pub(super) async fn may(self, verb: Verb, target: Target<'_>) -> Result<bool, ApiError> {
        let Rights::Executor(executor) = self.rights else {
            return Ok(self.rights.is_agent());
        };
        let reviews = Reviews {
            spoke: &self.env.spoke,
            access: &self.env.access,
            executor,
            target,
        };
        Ok(reviews.may(&[verb]).await?.is_ok())
    }

    pub(crate) async fn get(self, target: Target<'_>) -> Result<Sight, ApiError> {
        if !self.may(Verb::Get, target).await? {
            return Ok(Sight::Hidden);
        }
        let found = self.env.spoke.get(target).await?;
        Ok(found.map_or(Sight::Absent, Sight::Found))
    }

    /// Returns `None` unless the executor is known to be allowed to list them.
    pub(crate) async fn collection(self, type_: Target<'a>) -> Option<Collection<'a>> {
        let (spoke, may) = (&self.env.spoke, self.may(Verb::List, type_).await.ok()?);
        may.then_some(Collection { spoke, type_ })
    }

    /// Returns whether the gate would find the right to create an object.
    pub(crate) async fn may_create(self, target: Target<'_>) -> Result<bool, ApiError> {
        self.may(Verb::Create, target).await
    }

    /// Returns whether the gate would find the right to delete an object.
    pub(crate) async fn may_delete(self, target: Target<'_>) -> Result<bool, ApiError> {
        self.may(Verb::Delete, target).await
    }

    /// Hides the names in the contents of a cluster-scoped object, if the work has an executor.
    pub(crate) fn conceal(self, id: ObjectId<'_>, contents: &mut Contents) {
        if !self.rights.is_agent() && id.namespace.is_empty() && !contents.lines.is_empty() {
            contents.lines = vec!["objects that are not the set's".to_owned()];
        }
    }
}

impl Collection<'_> {
    pub(crate) async fn first_page(self, params: &ListParams) -> Result<Vec<Value>, ApiError> {
        self.spoke.first_page(self.type_, params).await
    }

    /// Lists up to `limit` objects with these labels.
    pub(crate) async fn select(self, selector: &str, limit: u32) -> Result<Vec<Value>, ApiError> {
        let params = ListParams::default().labels(selector).limit(limit);
        self.first_page(&params).await
    }
}

#[cfg(test)]
impl<'a> Collection<'a> {
    pub(crate) const fn new(spoke: &'a Spoke, type_: Target<'a>) -> Self {
        Self { spoke, type_ }
    }
}
