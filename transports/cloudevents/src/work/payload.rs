//! The payloads of work events in each form, with fields in Go's order.

use std::borrow::Cow;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use muster_api::conditions::{FALSE, find};
use muster_api::constants::STATUS_FEEDBACK_SYNCED;
use muster_api::work::{
    DeleteOption, FeedbackScrapeType, FeedbackValue, FieldValue, Manifest, ManifestCondition,
    ManifestConfigOption, ManifestResourceMeta, ManifestResourceStatus, ManifestWorkExecutor,
    ManifestWorkSpec, ManifestWorkStatus, ManifestsTemplate, StatusFeedbackResult,
};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{DeserializeOwned, MapAccess, SeqAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{CodecError, Form};
use crate::event::from_json;

const DATA: &str = "data";

/// A spec with several manifests. `executer` is sdk-go's spelling.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Bundle<'a> {
    #[serde(default, deserialize_with = "null_as_default")]
    manifests: Cow<'a, [Manifest]>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delete_option: Option<Value>,
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    manifest_configs: Vec<Config<'a>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    executer: Option<ManifestWorkExecutor>,
}

/// Manifest options. The default scrape type is omitted, to match senders that predate the field.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
struct Config<'a>(Cow<'a, ManifestConfigOption>);

impl Serialize for Config<'_> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ManifestConfigOption {
            resource_identifier,
            feedback_rules,
            update_strategy,
            condition_rules,
            feedback_scrape_type,
        } = &*self.0;
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("resourceIdentifier", resource_identifier)?;
        if !feedback_rules.is_empty() {
            fields.serialize_entry("feedbackRules", feedback_rules)?;
        }
        if let Some(strategy) = update_strategy {
            fields.serialize_entry("updateStrategy", strategy)?;
        }
        if !condition_rules.is_empty() {
            fields.serialize_entry("conditionRules", condition_rules)?;
        }
        if *feedback_scrape_type != FeedbackScrapeType::Poll {
            fields.serialize_entry("feedbackScrapeType", feedback_scrape_type)?;
        }
        fields.end()
    }
}

/// A spec with one manifest.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Single {
    manifest: Manifest,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delete_option: Option<Value>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    config_option: Option<Value>,
}

fn null_as_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

fn malformed(error: serde_json::Error) -> CodecError {
    CodecError::malformed(DATA, error)
}

fn encode(payload: &impl Serialize) -> Result<Vec<u8>, CodecError> {
    // Enough for a work with one manifest.
    let mut json = Vec::with_capacity(2048);
    serde_json::to_writer(&mut json, payload).map_err(malformed)?;
    Ok(json)
}

fn decode<T: DeserializeOwned>(data: &[u8]) -> Result<T, CodecError> {
    from_json(data).map_err(malformed)
}

/// Name of the feedback value that holds the whole object status in a `manifest` event.
const CONTENT: &str = "status";

/// The enhancement proposal's key for orphaning rules, which it does not nest.
const ENHANCEMENT_RULES_KEY: &str = "selectiveOrphaningRules";

fn delete_option(form: Form, option: Option<&DeleteOption>) -> Result<Option<Value>, CodecError> {
    let Some(option) = option else {
        return Ok(None);
    };
    let mut value = serde_json::to_value(option).map_err(malformed)?;
    if form != Form::Bundles
        && let Some(fields) = value.as_object_mut()
        && let Some(mut orphans) = fields.remove("selectivelyOrphans")
    {
        fields.insert(
            ENHANCEMENT_RULES_KEY.to_owned(),
            orphans["orphaningRules"].take(),
        );
    }
    Ok(Some(value))
}

fn read_delete_option(value: Option<Value>) -> Result<Option<DeleteOption>, CodecError> {
    let Some(mut value) = value.filter(|value| !value.is_null()) else {
        return Ok(None);
    };
    if let Some(fields) = value.as_object_mut()
        && let Some(rules) = fields.remove(ENHANCEMENT_RULES_KEY)
    {
        let orphans = serde_json::json!({ "orphaningRules": rules });
        fields.insert("selectivelyOrphans".to_owned(), orphans);
    }
    DeleteOption::deserialize(value)
        .map(Some)
        .map_err(malformed)
}

fn bundle(form: Form, spec: &ManifestWorkSpec) -> Result<Bundle<'_>, CodecError> {
    Ok(Bundle {
        manifests: Cow::Borrowed(&spec.workload.manifests),
        delete_option: delete_option(form, spec.delete_option.as_ref())?,
        manifest_configs: spec
            .manifest_configs
            .iter()
            .map(Cow::Borrowed)
            .map(Config)
            .collect(),
        executer: spec.executor.clone(),
    })
}

impl TryFrom<Bundle<'_>> for ManifestWorkSpec {
    type Error = CodecError;

    fn try_from(bundle: Bundle<'_>) -> Result<Self, CodecError> {
        let Bundle {
            manifests,
            delete_option,
            manifest_configs,
            executer,
        } = bundle;
        Ok(Self {
            workload: ManifestsTemplate {
                manifests: manifests.into_owned(),
            },
            delete_option: read_delete_option(delete_option)?,
            manifest_configs: manifest_configs
                .into_iter()
                .map(|Config(config)| config.into_owned())
                .collect(),
            executor: executer,
        })
    }
}

pub(super) fn encode_spec(
    form: Form,
    uid: &str,
    spec: &ManifestWorkSpec,
) -> Result<Vec<u8>, CodecError> {
    if form != Form::Manifest {
        return encode(&bundle(form, spec)?);
    }
    let [manifest] = spec.workload.manifests.as_slice() else {
        return Err(wrong_count(uid, spec.workload.manifests.len()));
    };
    let config = spec.manifest_configs.first();
    let config_option = config
        .map(|config| {
            let mut value =
                serde_json::to_value(Config(Cow::Borrowed(config))).map_err(malformed)?;
            // A single manifest needs no identifier.
            if let Some(fields) = value.as_object_mut() {
                fields.remove("resourceIdentifier");
            }
            Ok::<_, CodecError>(value)
        })
        .transpose()?;
    let single = Single {
        manifest: manifest.clone(),
        delete_option: delete_option(form, spec.delete_option.as_ref())?,
        config_option,
    };
    encode(&single)
}

/// Returns whether [`Form::Manifest`] carries a spec without changing its meaning. That form has no
/// executor, and its options apply to the manifest whichever object they name.
pub(super) fn is_single(spec: &ManifestWorkSpec) -> bool {
    match (
        &*spec.workload.manifests,
        &*spec.manifest_configs,
        &spec.executor,
    ) {
        ([_], [], None) => true,
        ([manifest], [config], None) => {
            let object = serde_json::to_value(manifest).unwrap_or_default();
            let text = |path| {
                object
                    .pointer(path)
                    .and_then(Value::as_str)
                    .unwrap_or_default()
            };
            let (group, _) = text("/apiVersion").split_once('/').unwrap_or_default();
            let named = &config.resource_identifier;
            [&named.group, &named.namespace, &named.name]
                == [group, text("/metadata/namespace"), text("/metadata/name")]
        }
        _ => false,
    }
}

fn wrong_count(uid: &str, count: usize) -> CodecError {
    let uid = uid.to_owned();
    CodecError::ManifestCount { uid, count }
}

pub(super) fn decode_spec(form: Form, data: &[u8]) -> Result<ManifestWorkSpec, CodecError> {
    if form != Form::Manifest {
        let bundle: Bundle<'_> = decode(data)?;
        return bundle.try_into();
    }
    let Single {
        manifest,
        delete_option,
        config_option,
    } = decode(data)?;
    let mut manifest_configs = Vec::new();
    if let Some(mut config) = config_option.filter(|config| !config.is_null()) {
        if !config.is_object() {
            return Err(CodecError::malformed(
                DATA,
                "configOption must be an object",
            ));
        }
        // Only discovery knows the resource name. The agent ignores the identifier in this form.
        config["resourceIdentifier"] = serde_json::json!({"resource": "", "name": ""});
        manifest_configs.push(ManifestConfigOption::deserialize(config).map_err(malformed)?);
    }
    Ok(ManifestWorkSpec {
        workload: ManifestsTemplate {
            manifests: vec![manifest],
        },
        delete_option: read_delete_option(delete_option)?,
        manifest_configs,
        executor: None,
    })
}

/// A condition with its fields in Go's order.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct OrderedCondition<'a> {
    #[serde(rename = "type")]
    type_: &'a str,
    status: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    observed_generation: Option<i64>,
    #[serde(with = "super::time")]
    last_transition_time: &'a Time,
    reason: &'a str,
    message: &'a str,
}

/// Converts conditions. Returns `None` for an empty list, because Go writes a nil slice as null.
fn ordered(conditions: &[Condition]) -> Option<Vec<OrderedCondition<'_>>> {
    let ordered = conditions.iter().map(|condition| OrderedCondition {
        type_: &condition.type_,
        status: &condition.status,
        observed_generation: condition
            .observed_generation
            .filter(|generation| *generation != 0),
        last_transition_time: &condition.last_transition_time,
        reason: &condition.reason,
        message: &condition.message,
    });
    (!conditions.is_empty()).then(|| ordered.collect())
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BundleStatus<'a> {
    conditions: Option<Vec<OrderedCondition<'a>>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resource_status: Vec<BundleEntryStatus<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct BundleEntryStatus<'a> {
    resource_meta: &'a ManifestResourceMeta,
    status_feedback: &'a StatusFeedbackResult,
    conditions: Option<Vec<OrderedCondition<'a>>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SingleStatus<'a> {
    reconcile_status: Conditions<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_meta: Option<&'a ManifestResourceMeta>,
    #[serde(skip_serializing_if = "Option::is_none")]
    content_status: Option<&'a RawValue>,
}

#[derive(Serialize)]
struct Conditions<'a> {
    conditions: Vec<OrderedCondition<'a>>,
}

fn conditions_of(conditions: &[Condition]) -> Conditions<'_> {
    Conditions {
        conditions: ordered(conditions).unwrap_or_default(),
    }
}

pub(super) fn encode_status(
    form: Form,
    uid: &str,
    status: &ManifestWorkStatus,
) -> Result<Vec<u8>, CodecError> {
    let manifests = &status.resource_status.manifests;
    if form != Form::Manifest {
        let entries = manifests.iter().map(|manifest| BundleEntryStatus {
            resource_meta: &manifest.resource_meta,
            status_feedback: &manifest.status_feedback,
            conditions: ordered(&manifest.conditions),
        });
        let resource_status = entries.collect();
        let status = BundleStatus {
            conditions: ordered(&status.conditions),
            resource_status,
        };
        return encode(&status);
    }
    if manifests.len() > 1 {
        return Err(wrong_count(uid, manifests.len()));
    }
    let manifest = manifests.first();
    let values = manifest.map(|manifest| manifest.status_feedback.values.as_slice());
    let mut values = values.unwrap_or_default().iter();
    let content = values.find(|value| value.name == CONTENT);
    let content = content.and_then(|value| value.value.json_raw.as_deref());
    // This form has no per-manifest conditions, so the work's must say why content is missing.
    let mut conditions = status.conditions.clone();
    if let Some(manifest) = manifest
        && let Some(feedback) = find(&manifest.conditions, STATUS_FEEDBACK_SYNCED)
        && feedback.status == FALSE
        && find(&conditions, STATUS_FEEDBACK_SYNCED).is_none()
    {
        conditions.push(feedback.clone());
    }
    let single = SingleStatus {
        reconcile_status: conditions_of(&conditions),
        resource_meta: manifest.map(|manifest| &manifest.resource_meta),
        content_status: content
            .map(serde_json::from_str)
            .transpose()
            .map_err(malformed)?,
    };
    encode(&single)
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct BundleStatusIn {
    #[serde(default)]
    manifest_bundle: Option<Bundle<'static>>,
    #[serde(default, deserialize_with = "null_as_default")]
    conditions: Vec<Condition>,
    #[serde(default, deserialize_with = "null_as_default")]
    resource_status: StatusList,
}

/// A list of statuses, either bare or wrapped in an object as in the enhancement proposal's schema.
#[derive(Default)]
struct StatusList(Vec<ManifestCondition>);

/// Written by hand, because an untagged enum would copy the whole list first.
impl<'de> Deserialize<'de> for StatusList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::default()).map(Self)
    }
}

impl<'de> Visitor<'de> for StatusList {
    type Value = Vec<ManifestCondition>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of manifest statuses")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, list: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<Self::Value, A::Error> {
        #[derive(Deserialize)]
        struct Wrapped {
            #[serde(rename = "manifestConditions", default)]
            list: Vec<ManifestCondition>,
        }
        Wrapped::deserialize(MapAccessDeserializer::new(object)).map(|wrapped| wrapped.list)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SingleStatusIn {
    #[serde(default)]
    reconcile_status: ConditionsIn,
    #[serde(default)]
    resource_meta: Option<ManifestResourceMeta>,
    #[serde(default)]
    content_status: Option<Box<RawValue>>,
}

#[derive(Deserialize, Default)]
struct ConditionsIn {
    #[serde(default, deserialize_with = "null_as_default")]
    conditions: Vec<Condition>,
}

pub(super) fn decode_status(
    form: Form,
    data: &[u8],
) -> Result<(Option<ManifestWorkSpec>, ManifestWorkStatus), CodecError> {
    let (spec, conditions, manifests) = if form == Form::Manifest {
        let single: SingleStatusIn = decode(data)?;
        let content = single.content_status.map(|content| FeedbackValue {
            name: CONTENT.to_owned(),
            value: FieldValue::json_raw(content.get()),
        });
        let manifest = single.resource_meta.map(|resource_meta| ManifestCondition {
            resource_meta,
            status_feedback: StatusFeedbackResult {
                values: content.into_iter().collect(),
            },
            conditions: Vec::new(),
        });
        let manifests = manifest.into_iter().collect();
        (None, single.reconcile_status.conditions, manifests)
    } else {
        let status: BundleStatusIn = decode(data)?;
        let spec = status.manifest_bundle.map(TryInto::try_into).transpose()?;
        (spec, status.conditions, status.resource_status.0)
    };
    let status = ManifestWorkStatus {
        conditions,
        resource_status: ManifestResourceStatus { manifests },
    };
    Ok((spec, status))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn decode_manifest(kind: &str, config: &Value) -> Result<ManifestWorkSpec, CodecError> {
        let manifest = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "a"}});
        let data = json!({"manifest": manifest, "configOption": config});
        decode_spec(Form::Manifest, data.to_string().as_bytes())
    }

    #[test]
    fn a_config_option_that_is_not_an_object_is_rejected() {
        for config in [json!("text"), json!([]), json!(1), json!(true)] {
            assert!(decode_manifest("Pod", &config).is_err(), "{config}");
        }
    }

    #[test]
    fn a_config_option_is_decoded_without_guessing_a_resource_name() {
        let config = json!({"updateStrategy": {"type": "CreateOnly"}});
        let spec = decode_manifest("Mouse", &config).unwrap();
        let option = &spec.manifest_configs[0];
        assert!(option.update_strategy.is_some());
        assert_eq!(option.resource_identifier.resource, "");
    }

    #[test]
    fn the_manifest_form_reports_failed_feedback() {
        let feedback = |status: &str, message: &str| {
            vec![Condition {
                type_: STATUS_FEEDBACK_SYNCED.to_owned(),
                status: status.to_owned(),
                reason: "Reason".to_owned(),
                message: message.to_owned(),
                observed_generation: None,
                last_transition_time: Time(jiff::Timestamp::UNIX_EPOCH),
            }]
        };
        let received = |of_work: &[Condition], of_manifest: &[Condition]| {
            let manifests = vec![ManifestCondition {
                conditions: of_manifest.to_vec(),
                ..ManifestCondition::default()
            }];
            let status = ManifestWorkStatus {
                conditions: of_work.to_vec(),
                resource_status: ManifestResourceStatus { manifests },
            };
            let data = encode_status(Form::Manifest, "u", &status).unwrap();
            decode_status(Form::Manifest, &data).unwrap().1.conditions
        };
        let failed = feedback(FALSE, "too large");
        assert_eq!(received(&[], &failed), failed);
        assert_eq!(received(&[], &feedback("True", "")), []);
        let truncated = feedback(FALSE, "truncated");
        assert_eq!(received(&truncated, &failed), truncated);
    }
}
