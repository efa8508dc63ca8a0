//! Decides how much of a request the audit log records.
//!
//! See <https://kubernetes.io/docs/reference/config-api/apiserver-audit.v1/>.

use serde::{Deserialize, Serialize};

use super::attributes::{Attributes, ResourceAccess};
use super::user::UserInfo;

/// How much of a request is recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Level {
    None,
    #[default]
    Metadata,
    Request,
    RequestResponse,
}

/// An `audit.k8s.io/v1` Policy. The first matching rule decides. The default records the metadata
/// of every request.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuditPolicy {
    rules: Vec<Rule>,
    #[serde(default)]
    omit_stages: Vec<String>,
}

/// An audit policy is invalid.
#[derive(Debug, thiserror::Error)]
#[error("failed to parse the audit policy: {0}")]
pub struct AuditPolicyError(Box<serde_saphyr::Error>);

/// A misspelled field would widen the rule, so it is an error.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Rule {
    level: Level,
    #[serde(default)]
    users: Vec<String>,
    #[serde(default)]
    user_groups: Vec<String>,
    #[serde(default)]
    verbs: Vec<String>,
    #[serde(default)]
    resources: Vec<Resources>,
    #[serde(default)]
    namespaces: Vec<String>,
    #[serde(default, rename = "nonResourceURLs")]
    urls: Vec<String>,
    #[serde(default)]
    omit_stages: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Resources {
    group: String,
    #[serde(rename = "resources")]
    patterns: Vec<String>,
    resource_names: Vec<String>,
}

impl Default for AuditPolicy {
    fn default() -> Self {
        Self {
            rules: vec![Rule::default()],
            omit_stages: Vec::new(),
        }
    }
}

impl AuditPolicy {
    /// Parses YAML or JSON.
    ///
    /// # Errors
    ///
    /// Fails without `rules`, or if a rule has an unknown level or field.
    pub fn parse(yaml: &str) -> Result<Self, AuditPolicyError> {
        serde_saphyr::from_str(yaml).map_err(|error| AuditPolicyError(Box::new(error)))
    }

    /// Returns the level of a request at a stage.
    pub(crate) fn level(&self, user: &UserInfo, asked: &Attributes, stage: &str) -> Level {
        let omits = |stages: &[String]| stages.iter().any(|omitted| omitted == stage);
        let rule = self.rules.iter().find(|rule| rule.matches(user, asked));
        rule.filter(|rule| !omits(&rule.omit_stages) && !omits(&self.omit_stages))
            .map_or(Level::None, |rule| rule.level)
    }
}

/// An empty list matches everything.
fn any<T>(list: &[T], matches: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(matches)
}

impl Rule {
    fn matches(&self, user: &UserInfo, asked: &Attributes) -> bool {
        let names_objects = !self.resources.is_empty() || !self.namespaces.is_empty();
        let (verb, is_target) = match asked {
            Attributes::Path { verb, path } => {
                let is_path = |url: &String| {
                    url == path
                        || url
                            .strip_suffix('*')
                            .is_some_and(|start| path.starts_with(start))
                };
                (verb, !names_objects && any(&self.urls, is_path))
            }
            Attributes::Resource(access) => {
                let is_target = self.urls.is_empty()
                    && any(&self.namespaces, |namespace| *namespace == access.namespace)
                    && any(&self.resources, |resources| resources.matches(access));
                (&access.verb, is_target)
            }
        };
        is_target
            && any(&self.verbs, |listed| listed == verb)
            && any(&self.users, |name| *name == user.username)
            && any(&self.user_groups, |group| user.is_in(group))
    }
}

impl Resources {
    fn matches(&self, access: &ResourceAccess) -> bool {
        let is_resource = |pattern: &String| match pattern.split_once('/').unwrap_or((pattern, ""))
        {
            ("*", "") => true,
            ("*", subresource) => subresource == access.subresource,
            (resource, "*") => resource == access.resource,
            (resource, subresource) => {
                resource == access.resource && subresource == access.subresource
            }
        };
        self.group == access.group
            && any(&self.patterns, is_resource)
            && any(&self.resource_names, |name| *name == access.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [ResponseStarted]
rules:
- {level: None, nonResourceURLs: ['/health*']}
- {level: None, users: [quiet], verbs: [get]}
- {level: Metadata, resources: [{resources: [secrets, '*/status']}]}
- {level: RequestResponse, namespaces: [prod], userGroups: [ops]}
- {level: Request, resources: [{resources: ['pods/*'], resourceNames: [web]}]}
";

    fn access(verb: &str, resource: &str, namespace: &str) -> Attributes {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Attributes::Resource(ResourceAccess {
            verb: verb.into(),
            resource: resource.into(),
            subresource: subresource.into(),
            namespace: namespace.into(),
            name: "web".into(),
            ..ResourceAccess::default()
        })
    }

    #[test]
    fn the_first_matching_rule_decides() {
        let policy = AuditPolicy::parse(POLICY).unwrap();
        let (ops, quiet) = (UserInfo::new("a").group("ops"), UserInfo::new("quiet"));
        let health = Attributes::Path {
            verb: "get".into(),
            path: "/healthz".into(),
        };
        for (user, asked, level) in [
            (&ops, health, Level::None),
            (&quiet, access("get", "secrets", "prod"), Level::None),
            (&quiet, access("list", "secrets", "prod"), Level::Metadata),
            (
                &ops,
                access("patch", "pods/status", "prod"),
                Level::Metadata,
            ),
            (
                &ops,
                access("patch", "pods", "prod"),
                Level::RequestResponse,
            ),
            (&ops, access("get", "pods/log", "dev"), Level::Request),
            (&ops, access("get", "services", "dev"), Level::None),
        ] {
            assert_eq!(
                policy.level(user, &asked, "ResponseComplete"),
                level,
                "{asked:?}"
            );
            assert_eq!(policy.level(user, &asked, "ResponseStarted"), Level::None);
        }
    }

    #[test]
    fn mistakes_are_errors() {
        for yaml in [
            "kind: Policy",
            "rules: [{level: All}]",
            "rules: [{level: None, user: [a]}]",
        ] {
            assert!(AuditPolicy::parse(yaml).is_err(), "{yaml}");
        }
    }
}
