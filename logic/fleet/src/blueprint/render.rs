//! Renders the spec of one work from a blueprint.

use std::sync::Arc;

use muster_api::work::{UpdateStrategy, UpdateStrategyType};
use muster_contract::hash::value_hash;
use muster_contract::parts::Header;
use muster_contract::safeguard::Safeguard;
use muster_work::stand_ins;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::{
    Agent, Blueprint, ClusterValues, Patcher, RenderError, Stamp, forced_apply, restart, secrets,
    stamp, variables,
};

impl Blueprint {
    /// Returns the spec for a cluster, and the stamp for its work unless that spec is the template.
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

    fn render_with(
        &self,
        part: usize,
        name: &str,
        cluster: Option<&ClusterValues>,
        patcher: Patcher,
        agent: Agent,
    ) -> Result<(Arc<RawValue>, Stamp), RenderError> {
        let Some(source) = [&self.template].into_iter().chain(&self.parts).nth(part) else {
            let mut spec: serde_json::Map<_, _> = serde_json::from_str(self.template().get())?;
            spec.retain(|field, _| field != "workload");
            spec.extend(self.executor.clone().map(|it| ("executor".to_owned(), it)));
            return self.stamped(&spec.into(), cluster);
        };
        let asks_for_health = self.additions.checks_health
            && agent.is_other
            && agent.safeguard == Some(Safeguard::DeleteOption);
        let safeguard = agent.safeguard;
        let slot = safeguard.map_or(3, |it| it as usize);
        let cache = &source.shared[if asks_for_health { 4 } else { slot }];
        if let Some(shared) = cache.get() {
            return Ok(shared.clone());
        }
        let none = ClusterValues::default();
        let values = cluster.or((!self.uses_values()).then_some(&none));
        let values = values.ok_or(RenderError::NoCluster)?;
        let mut spec = self.evaluate(part, &source.spec, name, values, patcher)?;
        if safeguard != Some(Safeguard::Label) {
            let reading = (safeguard == Some(Safeguard::ReadOnly)).then_some(UpdateStrategy {
                type_: UpdateStrategyType::ReadOnly,
                server_side_apply: None,
            });
            stand_ins::add(
                &mut spec,
                reading.or_else(|| self.strategy()).as_ref(),
                safeguard.is_some(),
            );
            if asks_for_health {
                stand_ins::ask_for_health(&mut spec);
            }
        }
        let stamped = self.stamped(&spec, cluster)?;
        if !self.varies() {
            let _ = cache.set(stamped.clone());
        }
        Ok(stamped)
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

    fn evaluate(
        &self,
        part: usize,
        spec: &RawValue,
        name: &str,
        cluster: &ClusterValues,
        patcher: Patcher,
    ) -> Result<Value, RenderError> {
        let mut spec = Value::Object(serde_json::from_str(spec.get())?);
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

fn encode(spec: &Value) -> serde_json::Result<(Arc<RawValue>, [u8; 32])> {
    let spec: Arc<RawValue> = serde_json::value::to_raw_value(spec)?.into();
    let hash = muster_work::apply::spec_hash(&serde_json::from_str(spec.get())?)?;
    Ok((spec, hash))
}
