//! Parses object names on the command line.

use crate::value_parsers::ValueError;

/// Rejects characters that could escape a URL segment or a list item.
fn parse_name(text: &str, kind: &'static str) -> Result<String, ValueError> {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
    if text.is_empty() || !text.chars().all(allowed) {
        return Err(ValueError::Name {
            text: text.to_owned(),
            kind,
        });
    }
    Ok(text.to_owned())
}

/// Strips one of `kinds` from a kubectl-style name such as `mwrs/web`.
fn strip_kind<'a>(text: &'a str, kinds: &[&str]) -> Option<&'a str> {
    let (kind, name) = text.split_once('/')?;
    kinds.contains(&kind).then_some(name)
}

pub fn namespace(text: &str) -> Result<String, ValueError> {
    parse_name(text, "namespace")
}

/// A namespace, which is also the value of a label.
pub fn team_name(text: &str) -> Result<String, ValueError> {
    let name = parse_name(text, "team")?;
    let is_valid = name.len() <= 63 && !name.contains('.');
    is_valid.then(|| name.clone()).ok_or(ValueError::Name {
        text: name,
        kind: "team",
    })
}

/// The end of the name of a service account.
pub fn member_name(text: &str) -> Result<String, ValueError> {
    parse_name(text, "member")
}

pub fn cluster_set_name(text: &str) -> Result<String, ValueError> {
    parse_name(text, "cluster set")
}

/// Turns `NAMESPACE/NAME` into the value of the executor label.
pub fn executor_name(text: &str) -> Result<String, ValueError> {
    let (namespace, name) = text.split_once('/').unwrap_or((text, ""));
    Ok(format!(
        "{}.{}",
        team_name(namespace)?,
        parse_name(name, "service account")?
    ))
}

pub fn cluster_name(text: &str) -> Result<String, ValueError> {
    parse_name(text, "cluster")
}

pub fn request_name(text: &str) -> Result<String, ValueError> {
    parse_name(text, "CertificateSigningRequest")
}

/// Drops the secret part, so that no message can contain it.
pub fn token_id(text: &str) -> Result<String, ValueError> {
    parse_name(text.split('.').next().unwrap_or_default(), "token")
}

pub fn set_name(text: &str) -> Result<String, ValueError> {
    let name = strip_kind(text, &["mwrs", "manifestworkreplicaset"]).unwrap_or(text);
    parse_name(name, "ManifestWorkReplicaSet")
}

pub fn work_name(text: &str) -> Result<String, ValueError> {
    let name = strip_kind(text, &["work", "manifestwork"]).unwrap_or(text);
    parse_name(name, "ManifestWork")
}

pub fn revision_number(text: &str) -> Result<u32, ValueError> {
    let number = text.parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| ValueError::Revision(text.to_owned()))
}

/// A rule name with an optional kind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleArg {
    /// Whether the rule is a ClusterWatchRule, if a kind was given.
    pub cluster_wide: Option<bool>,
    pub name: String,
}

pub fn rule_name(text: &str) -> Result<RuleArg, ValueError> {
    let (cluster_wide, name) = if let Some(name) = strip_kind(text, &["clusterwatchrule", "cwr"]) {
        (Some(true), name)
    } else if let Some(name) = strip_kind(text, &["watchrule", "wr"]) {
        (Some(false), name)
    } else {
        (None, text)
    };
    Ok(RuleArg {
        cluster_wide,
        name: parse_name(name, "WatchRule or ClusterWatchRule")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_kubectl_style_names_are_accepted() {
        assert_eq!(set_name("web"), Ok("web".to_owned()));
        assert_eq!(set_name("mwrs/web.x"), Ok("web.x".to_owned()));
        assert_eq!(work_name("work/web"), Ok("web".to_owned()));
        assert_eq!(work_name("manifestwork/web"), Ok("web".to_owned()));
        for invalid in ["", "mwrs/", "../x", "a/b", "A", "a,b"] {
            assert!(set_name(invalid).is_err(), "{invalid}");
            assert!(work_name(invalid).is_err(), "{invalid}");
            assert!(cluster_name(invalid).is_err(), "{invalid}");
            assert!(rule_name(invalid).is_err(), "{invalid}");
        }
        assert_eq!(revision_number("3"), Ok(3));
        for invalid in ["0", "-1", "x", ""] {
            let error = revision_number(invalid).unwrap_err().to_string();
            assert!(error.contains("is not a revision number"), "{error}");
        }
    }

    #[test]
    fn a_rule_name_may_include_its_kind() {
        for (text, cluster_wide) in [
            ("config", None),
            ("watchrule/config", Some(false)),
            ("wr/config", Some(false)),
            ("clusterwatchrule/config", Some(true)),
            ("cwr/config", Some(true)),
        ] {
            let name = "config".to_owned();
            assert_eq!(
                rule_name(text),
                Ok(RuleArg { cluster_wide, name }),
                "{text}"
            );
        }
    }
}
