//! Reads the fields that health rules need. A field of the wrong type counts as absent.

use serde_json::Value;

use super::state::Health;

/// An object, or a part of one such as a condition. Fields are named by JSON pointers.
#[derive(Debug, Clone, Copy)]
pub(super) struct Object<'a>(pub(super) &'a Value);

impl<'a> Object<'a> {
    pub(super) fn has(self, pointer: &str) -> bool {
        self.0.pointer(pointer).is_some_and(|it| !it.is_null())
    }

    /// Returns whether it holds nothing but nulls, empty lists and empty objects.
    pub(super) fn is_empty(self) -> bool {
        match self.0 {
            Value::Object(fields) => fields.values().map(Object).all(Self::is_empty),
            Value::Array(items) => items.is_empty(),
            other => other.is_null(),
        }
    }

    pub(super) fn text(self, pointer: &str) -> &'a str {
        self.0
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    }

    /// Also reads a string of digits, as Argo Rollouts writes its generation.
    pub(super) fn integer(self, pointer: &str) -> Option<i64> {
        let value = self.0.pointer(pointer)?;
        value.as_i64().or_else(|| value.as_str()?.parse().ok())
    }

    /// Returns a counter of the status. Controllers omit zeros.
    pub(super) fn count(self, field: &str) -> i64 {
        self.0["status"][field].as_i64().unwrap_or_default()
    }

    pub(super) fn items(self, pointer: &str) -> impl Iterator<Item = Self> + use<'a> {
        let items = self.0.pointer(pointer).and_then(Value::as_array);
        items.into_iter().flatten().map(Object)
    }

    /// Returns the statuses of a pod's containers.
    pub(super) fn containers(self) -> impl Iterator<Item = Self> + use<'a> {
        self.items("/status/initContainerStatuses")
            .chain(self.items("/status/containerStatuses"))
    }

    pub(super) fn conditions(self) -> impl Iterator<Item = Self> + use<'a> {
        self.items("/status/conditions")
    }

    pub(super) fn condition(self, type_: &str) -> Option<Self> {
        self.conditions().find(|it| it.text("/type") == type_)
    }

    /// Returns a condition if it has this status.
    pub(super) fn condition_at(self, type_: &str, status: &str) -> Option<Self> {
        self.condition(type_)
            .filter(|it| it.text("/status") == status)
    }

    pub(super) fn is_true(self) -> bool {
        self.text("/status") == "True"
    }

    /// Returns the reason of a condition, or else its type.
    fn reason(self) -> &'a str {
        Some(self.text("/reason"))
            .filter(|it| !it.is_empty())
            .unwrap_or_else(|| self.text("/type"))
    }

    /// Quotes a condition as the cause.
    pub(super) fn progressing(self) -> Health {
        Health::progressing(self.reason(), self.text("/message"))
    }

    /// Quotes a condition as the cause.
    pub(super) fn failed(self) -> Health {
        Health::failed(self.reason(), self.text("/message"))
    }
}
