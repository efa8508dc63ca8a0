//! Renders the spec of one work from a blueprint.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use muster_api::work::{UpdateStrategy, UpdateStrategyType};
use muster_contract::hash::value_hash;
use muster_contract::parts::Header;
use muster_contract::safeguard::Safeguard;
use muster_work::stand_ins;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::cache::Key;
use super::encoding::{Encoded, encode};
use super::frame::{Changes, Frame};
use super::variables::Usage;
use super::{
    Agent, Blueprint, ClusterValues, Patcher, RenderError, Stamp, Unrendered, forced_apply, heads,
    restart, secrets, stamp, variables,
};

static NO_VALUES: ClusterValues = ClusterValues {
    labels: BTreeMap::new(),
    claims: BTreeMap::new(),
    is_suspended: false,
};

/// The cluster that a spec is for.
#[derive(Clone, Copy)]
struct Target<'a> {
    name: &'a str,
    values: &'a ClusterValues,
    patcher: Patcher,
}

fn parse(spec: &RawValue) -> serde_json::Result<Value> {
    serde_json::from_str(spec.get()).map(Value::Object)
}

impl Blueprint {
    /// Returns the spec for a cluster, and the stamp for its work unless that spec is the template.
    /// A blueprint remembers its results, so all calls must pass the same `patcher`.
    ///
    /// # Errors
    ///
    /// Fails if a value is unknown or a patch does not fit.
    pub fn render(
        &self,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
    ) -> Result<(Arc<RawValue>, Option<Stamp>), RenderError> {
        self.render_work(0, name, cluster, patcher, Agent::OWN)
    }

    /// Like [`Self::render`], for the work at a position, and with the
    /// [stand-ins](muster_work::stand_ins) that its agent needs.
    ///
    /// # Errors
    ///
    /// Fails if a value is unknown or a patch does not fit.
    pub fn render_work(
        &self,
        part: usize,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
        agent: Agent,
    ) -> Result<(Arc<RawValue>, Option<Stamp>), RenderError> {
        if part == 0 && self.is_plain() && agent.safeguard.is_none_or(|it| it == Safeguard::Label) {
            return Ok((Arc::clone(self.template()), None));
        }
        let (spec, stamp) = self.render_with(part, name, cluster, patcher, agent)?;
        Ok((spec, Some(stamp)))
    }

    /// Like [`Self::render`], for the work at this position. The template has position 0, and a
    /// position beyond the last part yields a spec without manifests.
    ///
    /// # Errors
    ///
    /// Fails if a value is unknown or a patch does not fit.
    pub fn render_part(
        &self,
        part: usize,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
    ) -> Result<(Arc<RawValue>, Stamp), RenderError> {
        self.render_with(part, name, cluster, patcher, Agent::OWN)
    }

    /// Finds out whether a cluster can get the works after the first.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::render_part`], for the first of them that fails.
    pub fn check_parts(
        &self,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
    ) -> Result<(), RenderError> {
        for (part, source) in self.works().enumerate().skip(1) {
            let target = self.target(name, cluster, patcher)?;
            let Some(frame) = self.frame(part, source).filter(|it| it.can_fail) else {
                continue;
            };
            let key = (!frame.uses_name).then(|| self.key(target.values, Agent::OWN));
            if key.is_some_and(|it| source.cache.get(&it).is_some()) {
                continue;
            }
            let spec = self.evaluate(part, frame.spec.clone(), target)?;
            if frame.can_be_invalid && encode(&spec).is_err() {
                // The error names a position in the whole text.
                self.render_part(part, name, cluster, patcher)?;
            }
        }
        Ok(())
    }

    /// Returns the [heads](heads::heads) of a spec that was rendered for the work at this position.
    pub(crate) fn heads_of(
        &self,
        part: usize,
        spec: &Arc<RawValue>,
    ) -> serde_json::Result<Arc<Value>> {
        let place = self.works().nth(part).and_then(|it| it.cache.heads(spec));
        if let Some(known) = place.and_then(OnceLock::get) {
            return Ok(Arc::clone(known));
        }
        let found = Arc::new(heads(spec)?);
        if let Some(place) = place {
            let _ = place.set(Arc::clone(&found));
        }
        Ok(found)
    }

    fn works(&self) -> impl Iterator<Item = &Unrendered> {
        [&self.template].into_iter().chain(&self.parts)
    }

    fn target<'a>(
        &self,
        name: &'a str,
        cluster: Option<&'a ClusterValues>,
        patcher: Patcher,
    ) -> Result<Target<'a>, RenderError> {
        let values = cluster.or((!self.uses_values()).then_some(&NO_VALUES));
        Ok(Target {
            name,
            values: values.ok_or(RenderError::NoCluster)?,
            patcher,
        })
    }

    fn asks_for_health(&self, agent: Agent) -> bool {
        self.additions.checks_health
            && agent.is_other
            && agent.safeguard == Some(Safeguard::DeleteOption)
    }

    fn key(&self, cluster: &ClusterValues, agent: Agent) -> Key {
        let (selected, values) = self.used(cluster);
        Key {
            safeguard: agent.safeguard,
            asks_for_health: self.asks_for_health(agent),
            selected,
            values: values.into_iter().map(Option::<&String>::cloned).collect(),
        }
    }

    /// Returns the frame of a work, if the blueprint varies.
    fn frame<'a>(&self, part: usize, source: &'a Unrendered) -> Option<&'a Frame> {
        if !self.varies() {
            return None;
        }
        let find = || {
            let (spec, changes) = (parse(&source.spec).ok()?, self.changes(part));
            Some(Box::new(Frame::new(
                spec,
                self.variations.substitute,
                &changes,
            )))
        };
        source.frame.get_or_init(find).as_deref()
    }

    /// Must name each manifest that [`Self::evaluate`] changes by cluster.
    fn changes(&self, part: usize) -> Changes {
        let (mut changes, substitutes) = (Changes::default(), self.variations.substitute);
        for patch in self.patches.iter() {
            if let Some((_, ordinal)) = patch.target.filter(|(within, _)| *within == part) {
                changes.manifests.insert(ordinal);
                changes.has_overrides = true;
                if substitutes {
                    changes.usage = changes.usage.max(variables::usage(&patch.body));
                }
            }
        }
        let targets = self.variations.secret_refs.iter().zip(&self.secret_targets);
        for (reference, (within, ordinal)) in targets {
            if *within == part && substitutes && !reference.variables.is_empty() {
                changes.manifests.insert(*ordinal);
                // The Secret may have other variables than its reference names.
                changes.usage = Usage::Name;
            }
        }
        if self.first_configs.is_some() {
            changes.manifests.extend(self.configs().varying(part));
        }
        changes
    }

    fn render_with(
        &self,
        part: usize,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
        agent: Agent,
    ) -> Result<(Arc<RawValue>, Stamp), RenderError> {
        let Some(source) = self.works().nth(part) else {
            let mut spec: serde_json::Map<_, _> = serde_json::from_str(self.template().get())?;
            spec.retain(|field, _| field != "workload");
            spec.extend(self.executor.clone().map(|it| ("executor".to_owned(), it)));
            return self.stamped(&spec.into(), cluster);
        };
        let target = self.target(name, cluster, patcher)?;
        let uses_name = self.frame(part, source).is_some_and(|it| it.uses_name);
        let (spec, hash) = if uses_name {
            self.render_new(part, source, target, agent)?
        } else {
            let key = self.key(target.values, agent);
            if let Some(known) = source.cache.get(&key) {
                known
            } else {
                let encoded = self.render_new(part, source, target, agent)?;
                let bytes = self.works().map(|it| it.spec.get().len()).sum();
                source.cache.insert(&key, encoded, bytes)
            }
        };
        Ok((spec, Stamp::new(self.hash, self.inputs(cluster), &hash)))
    }

    fn render_new(
        &self,
        part: usize,
        source: &Unrendered,
        target: Target<'_>,
        agent: Agent,
    ) -> Result<Encoded, RenderError> {
        // The request for health changes manifests, and a single result needs no frame.
        let frame = self.frame(part, source);
        let is_sealed = agent.safeguard == Some(Safeguard::ReadOnly);
        let frame =
            frame.filter(|it| !self.asks_for_health(agent) && (it.uses_name || self.uses_values()));
        if let Some(frame) = frame {
            let mut spec = self.evaluate(part, frame.spec.clone(), target)?;
            if let Some(fixed) = frame.fixed(is_sealed) {
                self.add_stand_ins(&mut spec, &fixed.abridged, agent);
                if let Some(encoded) = fixed.encode(&spec) {
                    return Ok(encoded);
                }
            }
        }
        let spec = self.evaluate_whole(part, &source.spec, target, agent)?;
        let encoded = encode(&spec)?;
        if let Some(frame) = frame {
            frame.learn(&spec, is_sealed);
        }
        Ok(encoded)
    }

    fn evaluate_whole(
        &self,
        part: usize,
        source: &RawValue,
        target: Target<'_>,
        agent: Agent,
    ) -> Result<Value, RenderError> {
        let mut spec = self.evaluate(part, parse(source)?, target)?;
        self.add_stand_ins(&mut spec, &[], agent);
        if self.asks_for_health(agent) {
            stand_ins::ask_for_health(&mut spec);
        }
        Ok(spec)
    }

    fn add_stand_ins(&self, spec: &mut Value, left_out: &[Option<Value>], agent: Agent) {
        let safeguard = agent.safeguard;
        if safeguard != Some(Safeguard::Label) {
            let reading = (safeguard == Some(Safeguard::ReadOnly)).then_some(UpdateStrategy {
                type_: UpdateStrategyType::ReadOnly,
                server_side_apply: None,
            });
            if reading.is_some() {
                stand_ins::seal_misnamed(spec);
            }
            stand_ins::add(
                spec,
                left_out,
                reading.or_else(|| self.strategy()).as_ref(),
                safeguard.is_some(),
            );
        }
    }

    /// Encodes a spec, with a stamp that makes its work count as one of this revision.
    ///
    /// # Errors
    ///
    /// Fails if it is not a work spec.
    pub fn stamped(
        &self,
        spec: &Value,
        cluster: Option<&ClusterValues>,
    ) -> Result<(Arc<RawValue>, Stamp), RenderError> {
        let (spec, hash) = encode(spec)?;
        Ok((spec, Stamp::new(self.hash, self.inputs(cluster), &hash)))
    }

    /// Returns the strategy of the manifests that have none.
    fn strategy(&self) -> Option<UpdateStrategy> {
        let forced = self.additions.forces_apply.then(forced_apply);
        self.variations.update_strategy.clone().or(forced)
    }

    /// `spec` is the whole spec of the work, or that of its [`Frame`].
    fn evaluate(
        &self,
        part: usize,
        mut spec: Value,
        target: Target<'_>,
    ) -> Result<Value, RenderError> {
        let (name, cluster, patcher) = (target.name, target.values, target.patcher);
        for patch in self.patches.iter() {
            if let Some((_, ordinal)) = patch.target.filter(|(within, _)| *within == part)
                && patch.selector.matches(&cluster.labels)
            {
                patch.apply(&mut spec["workload"]["manifests"][ordinal], patcher)?;
            }
        }
        if self.variations.substitute {
            variables::substitute(&mut spec, name, cluster)?;
        }
        if let Some(time) = &self.variations.restarted_at {
            restart::stamp(&mut spec, time);
        }
        if let Some(first) = &self.first_configs {
            (self.configs()).stamp(&mut spec, part, first, (cluster, &self.patches));
        }
        // After the steps whose errors can quote what they work on.
        let targets = self.variations.secret_refs.iter().zip(&self.secret_targets);
        for ((reference, (within, ordinal)), data) in targets.zip(&self.secret_data) {
            if *within == part {
                let secret = &mut spec["workload"]["manifests"][ordinal];
                secrets::fill(secret, reference, data);
                secrets::name_source(secret, reference);
                if self.variations.substitute && !reference.variables.is_empty() {
                    // An error names the Secret and the entry. The rest is rendered already.
                    let mut texts = secret["stringData"]
                        .as_object()
                        .cloned()
                        .unwrap_or_default();
                    texts.retain(|key, _| reference.variables.contains_key(key));
                    let mut entries = json!({"kind": "Secret", "metadata": reference.target, "stringData": texts});
                    variables::substitute(&mut entries, name, cluster)?;
                    for (key, text) in entries["stringData"].as_object().into_iter().flatten() {
                        secret["stringData"][key] = text.clone();
                    }
                }
            }
        }
        if let Some(executor) = &self.executor {
            spec["executor"] = executor.clone();
        }
        let default = self.strategy().map(|strategy| {
            let all = json!({"group": "*", "resource": "*", "namespace": "*", "name": "*"});
            json!({"resourceIdentifier": all, "updateStrategy": strategy})
        });
        let request = self
            .additions
            .checks_health
            .then(muster_contract::entries::health_request);
        let header = Header {
            position: part,
            count: self.variations.parts.len(),
            revision: format!(
                "{:x}",
                stamp::short(&value_hash(&(self.hash, self.inputs(Some(cluster)))))
            ),
        };
        let header = (header.count > 0).then(|| header.entry());
        let rules = self.health_rules.get(part).into_iter().flatten().cloned();
        for entry in request
            .into_iter()
            .chain(rules)
            .chain(default)
            .chain(header)
        {
            match &mut spec["manifestConfigs"] {
                Value::Array(configs) => configs.push(entry),
                absent => *absent = json!([entry]),
            }
        }
        Ok(spec)
    }
}

#[cfg(test)]
mod tests {
    use muster_contract::annotations::KEEP_ANNOTATION;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::super::cache::MAX_SPECS;
    use super::super::{Additions, FirstConfigs};
    use super::*;

    /// Merges the top level, and does not fit a manifest that is marked so.
    const PATCHER: Patcher = |manifest, patch| {
        if manifest["data"]["a"] == "unfit" {
            return Err("unfit".into());
        }
        for (key, value) in patch.as_object().into_iter().flatten() {
            manifest[key] = value.clone();
        }
        Ok(())
    };

    const TEXTS: [&str; 10] = [
        "plain",
        "plain",
        "unfit",
        "\"é\n $${1}",
        "$${cluster.name}",
        "${cluster.name}",
        "in ${cluster.labels['region']}",
        "${cluster.labels['region']}",
        "${int(cluster.labels['size'])}",
        "${cluster.claims['id']}",
    ];

    /// In Base64: "a", `${cluster.name}`, and `${cluster.labels['other']}`, which no manifest uses.
    const PASSWORDS: [&str; 3] = [
        "YQ==",
        "JHtjbHVzdGVyLm5hbWV9",
        "JHtjbHVzdGVyLmxhYmVsc1snb3RoZXInXX0=",
    ];

    const AGENTS: [(Option<Safeguard>, bool); 5] = [
        (Some(Safeguard::Label), false),
        (Some(Safeguard::DeleteOption), false),
        (Some(Safeguard::DeleteOption), true),
        (Some(Safeguard::ReadOnly), true),
        (None, false),
    ];

    fn config_map(name: &str, text: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": text, "b": 0.1},
            "metadata": {"name": name, "creationTimestamp": "2026-01-01T00:00:00Z"}})
    }

    /// Returns a workload that uses a ConfigMap.
    fn deployment(name: &str, config: &str) -> Value {
        let pod = json!({"metadata": {"creationTimestamp": null},
            "spec": {"volumes": [{"configMap": {"name": config}}]}});
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": pod},
            "metadata": {"name": name, "annotations": {KEEP_ANNOTATION: "true"}}})
    }

    fn blueprint(mut template: Value, parts: &[Vec<Value>], mut variations: Value) -> Blueprint {
        template["workload"] = json!({"manifests": parts[0]});
        variations["parts"] = (1..parts.len()).map(|it| it.to_string()).collect();
        let template = serde_json::value::to_raw_value(&template).unwrap().into();
        let variations = serde_json::from_value(variations).unwrap();
        let first = Blueprint::new(template, variations, Additions::default()).unwrap();
        let contents = parts[1..].iter().map(|it| json!({"manifests": it}));
        first.with_parts(contents.collect()).unwrap()
    }

    fn text() -> impl Strategy<Value = &'static str> {
        (0..TEXTS.len()).prop_map(|it| TEXTS[it])
    }

    prop_compose! {
        fn blueprints()(
            texts in prop::collection::vec(text(), 1..5),
            overrides in prop::collection::vec((0_usize..4, 0_usize..3, text()), 0..3),
            option in prop::option::weighted(0.2, text()),
            (works, password) in (1_usize..4, 0..PASSWORDS.len()),
            flags in prop::array::uniform5(prop::bool::weighted(0.7)),
            has_secret_variables in prop::bool::weighted(0.3),
        ) -> Blueprint {
            let [substitute, restarts, checks_health, forces_apply, has_digests] = flags;
            let mut parts = vec![Vec::new(); works];
            for (index, text) in texts.iter().enumerate() {
                let name = format!("c{index}");
                parts[index % works].push(config_map(&name, text));
                parts[(index + 1) % works].push(deployment(&format!("d{index}"), &name));
            }
            parts[works - 1].push(json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}}));
            parts[0].push(json!({"apiVersion": "x.io/v1", "kind": "Mouse", "metadata": {"name": texts[0]}}));
            parts[0].push(json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "metadata": {"name": "mice.x.io"},
                "spec": {"group": "x.io", "names": {"kind": "Mouse", "plural": "mice"}, "versions": [{}]}}));
            let overrides = overrides.iter().map(|(target, selector, text)| {
                let labels = [json!({}), json!({"region": "eu"}), json!({"tier": "a"})];
                json!({"target": {"kind": "ConfigMap", "name": format!("c{}", target % texts.len())},
                    "clusterSelector": {"matchLabels": labels[*selector]}, "strategicMerge": {"data": {"a": text}}})
            });
            let overrides: Vec<_> = overrides.collect();
            let entries = if has_secret_variables { json!({"p": ""}) } else { json!({}) };
            let variations = json!({"substitute": substitute, "overrides": overrides,
                "restartedAt": restarts.then_some("now"),
                "secretRefs": [{"name": "s", "target": {"name": "s"}, "variables": entries}]});
            let template = option.map_or_else(|| json!({}), |it| {
                json!({"manifestConfigs": [{"resourceIdentifier": {"resource": "pods", "name": it}}]})
            });
            let blueprint = blueprint(template, &parts, variations)
                .with_secrets(vec![json!({"p": PASSWORDS[password]})])
                .with_additions(Additions { checks_health, forces_apply });
            if has_digests {
                blueprint.with_first_configs(FirstConfigs { digests: None, salt: "s".to_owned() })
            } else {
                blueprint
            }
        }
    }

    fn clusters() -> impl Strategy<Value = ClusterValues> {
        let value = |one: &'static str, other: &'static str| {
            prop::option::weighted(0.95, prop_oneof![3 => Just(one), 1 => Just(other)])
        };
        let entry = |key: &str, value: Option<&str>| Some((key.to_owned(), value?.to_owned()));
        let all = (
            value("eu", "us"),
            value("3", "large"),
            value("a", "b"),
            value("x", "y"),
            value("1", "${cluster.name}"),
        );
        all.prop_map(move |(region, size, tier, other, id)| {
            let labels = [
                entry("region", region),
                entry("size", size),
                entry("tier", tier),
                entry("other", other),
            ];
            ClusterValues {
                labels: labels.into_iter().flatten().collect(),
                claims: entry("id", id).into_iter().collect(),
                is_suspended: false,
            }
        })
    }

    /// Evaluates, encodes and hashes the whole spec, and remembers nothing.
    fn render_whole(
        blueprint: &Blueprint,
        part: usize,
        name: &str,
        cluster: Option<&ClusterValues>,
        agent: Agent,
    ) -> Result<(Arc<RawValue>, Stamp), RenderError> {
        let works: Vec<_> = blueprint.works().collect();
        let target = blueprint.target(name, cluster, PATCHER)?;
        let spec = blueprint.evaluate_whole(part, &works[part].spec, target, agent)?;
        blueprint.stamped(&spec, cluster)
    }

    fn shown(result: Result<(Arc<RawValue>, Stamp), RenderError>) -> String {
        match result {
            Ok((spec, stamp)) => format!("{stamp} {}", spec.get()),
            Err(error) => error.to_string(),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 128, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default()
        })]

        #[test]
        fn specs_stamps_and_errors_are_those_of_the_whole_spec(
            blueprint in blueprints(),
            fleet in prop::collection::vec((prop::option::weighted(0.95, clusters()), 0_usize..8), 8),
        ) {
            let works = blueprint.works().count();
            for (index, (cluster, kind)) in fleet.iter().enumerate() {
                let (name, cluster) = (format!("edge-{index}"), cluster.as_ref());
                let (safeguard, is_other) = AGENTS.get(*kind).copied().unwrap_or(AGENTS[0]);
                let agent = Agent { safeguard, is_other };
                let whole = |part, agent| render_whole(&blueprint, part, &name, cluster, agent);
                let failure = (1..works).find_map(|part| whole(part, Agent::OWN).err());
                let found = blueprint.check_parts(&name, cluster, PATCHER).err();
                prop_assert_eq!(found.map(|it| it.to_string()), failure.map(|it| it.to_string()));
                for part in 0..works {
                    let rendered = blueprint.render_with(part, &name, cluster, PATCHER, agent);
                    prop_assert_eq!(shown(rendered), shown(whole(part, agent)));
                }
            }
        }
    }

    fn in_region(region: usize) -> ClusterValues {
        ClusterValues {
            labels: [("region".to_owned(), region.to_string())].into(),
            ..ClusterValues::default()
        }
    }

    /// The first work uses the name, and the second a label.
    fn large() -> Blueprint {
        let parts = [
            vec![config_map("a", "${cluster.name}"), config_map("b", "$${1}")],
            vec![config_map("c", "${cluster.labels['region']}")],
        ];
        blueprint(json!({}), &parts, json!({"substitute": true}))
    }

    #[test]
    fn clusters_with_the_same_values_share_a_spec_while_there_is_room() {
        let blueprint = large();
        for region in 0..=MAX_SPECS {
            let values = in_region(region);
            let render = |name| blueprint.render_part(1, name, Some(&values), PATCHER);
            let [one, other] = ["a", "b"].map(|it| render(it).unwrap().0);
            assert_eq!(Arc::ptr_eq(&one, &other), region < MAX_SPECS);
            let whole = render_whole(&blueprint, 1, "c", Some(&values), Agent::OWN);
            assert_eq!(shown(render("c")), shown(whole));

            let [one, other] = [one, other].map(|it| blueprint.heads_of(1, &it).unwrap());
            assert_eq!(Arc::ptr_eq(&one, &other), region < MAX_SPECS);
            let head = &one["workload"]["manifests"][0];
            assert!(head["metadata"]["name"] == "c" && head["data"].is_null());
        }
    }

    #[test]
    fn a_work_with_the_name_is_parsed_for_the_first_cluster_only() {
        let (mut blueprint, values) = (large(), in_region(0));
        blueprint.render("a", Some(&values), PATCHER).unwrap();
        let whole = render_whole(&blueprint, 0, "b", Some(&values), Agent::OWN);
        let frame = blueprint.frame(0, &blueprint.template).unwrap();
        assert!(frame.spec["workload"]["manifests"][1].is_null());

        blueprint.template.spec = RawValue::from_string("null".to_owned()).unwrap().into();
        let rendered = blueprint.render_part(0, "b", Some(&values), PATCHER);
        assert_eq!(shown(rendered), shown(whole));
    }
}
