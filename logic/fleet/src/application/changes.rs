//! What the flags of one `muster apply` change in a set.

use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use muster_api::LabelSelector;
use muster_api::rollout::{
    MandatoryDecisionGroup, RolloutAll, RolloutProgressive, RolloutProgressivePerGroup,
    RolloutStrategy, RolloutType,
};
use muster_api::set_options::{Gate, OfflinePolicy, OnFailure, Override};

use super::error::ApplicationError;
use crate::rollout::CANARY;

/// A change of an optional field.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Edit<T> {
    /// The field stays.
    #[default]
    Keep,
    /// The field is removed.
    Clear,
    /// The field gets this value.
    Set(T),
}

impl<T: Clone> Edit<T> {
    /// Changes a field.
    pub fn apply(&self, field: &mut Option<T>) {
        match self {
            Self::Keep => {}
            Self::Clear => *field = None,
            Self::Set(value) => *field = Some(value.clone()),
        }
    }
}

/// Where a set gets its clusters from.
#[derive(Debug, Clone, PartialEq)]
pub enum Clusters {
    /// Existing placements.
    Placements(Vec<String>),
    /// A placement of its own.
    Selector(LabelSelector),
}

/// Clusters that get a release together, after those of the stage before.
#[derive(Debug, Clone, PartialEq)]
pub struct Stage {
    /// The name of its decision group.
    pub name: String,
    /// Its clusters, except those of an earlier stage.
    pub members: Members,
}

/// Which clusters a stage has.
#[derive(Debug, Clone, PartialEq)]
pub enum Members {
    /// Those with these labels.
    Selector(LabelSelector),
    /// A number or a percentage of those of the next stage with a selector, or else of the rest.
    Size(IntOrString),
}

/// How the clusters take turns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Turns {
    /// One cluster, then a tenth, and then the rest.
    Growing,
    /// By one of OCM's strategies.
    Of(RolloutType),
}

/// The flags that were given.
#[derive(Debug, Clone, Default)]
pub struct Changes {
    /// Whether a flag that is absent has its default. Otherwise its field stays as it is.
    pub is_complete: bool,
    /// The most objects in one work, if that is to be fewer than fit.
    pub part_objects: Option<usize>,
    /// The clusters.
    pub clusters: Option<Clusters>,
    /// The first group of the set's own placement.
    pub canary: Edit<LabelSelector>,
    /// All groups of the set's own placement.
    pub stages: Edit<Vec<Stage>>,
    /// Its `substitute`.
    pub substitute: Option<bool>,
    /// Its `overrides`.
    pub overrides: Edit<Vec<Override>>,
    /// The rollout strategy.
    pub strategy: Option<Turns>,
    /// Its `maxConcurrency`.
    pub max_concurrency: Option<IntOrString>,
    /// Its `maxFailures`.
    pub max_failures: Option<IntOrString>,
    /// Its `progressDeadline`.
    pub progress_deadline: Option<String>,
    /// Its `minSuccessTime`.
    pub min_success_time: Option<String>,
    /// The set's `onFailure`.
    pub on_failure: Edit<OnFailure>,
    /// Its `offlinePolicy`.
    pub offline_policy: Option<OfflinePolicy>,
    /// Its `gates`.
    pub gates: Edit<Vec<Gate>>,
    /// Its `dependsOn`.
    pub depends_on: Edit<Vec<String>>,
    /// Its `protectData`.
    pub protect_data: Option<bool>,
    /// Its `takeOver`, which no later apply inherits.
    pub take_over: bool,
    /// Whether it gets an `adoptionPolicy`, because it changes the objects of others by design.
    pub adopts: bool,
}

impl Changes {
    /// Returns whether they say which clusters a new set has.
    pub(super) fn has_own_selection(&self) -> bool {
        let is_selector = |it: &Stage| matches!(it.members, Members::Selector(_));
        match (&self.clusters, &self.stages) {
            (Some(clusters), _) => matches!(clusters, Clusters::Selector(_)),
            (None, Edit::Set(stages)) => stages.last().is_some_and(is_selector),
            (None, _) => false,
        }
    }

    /// Returns `old` with these changes. Settings that two types share survive a change of type.
    /// `groups` are known only for the set's own placement.
    pub(super) fn strategy(
        &self,
        old: RolloutStrategy,
        groups: Option<&[String]>,
    ) -> Result<RolloutStrategy, ApplicationError> {
        let mut all = RolloutProgressive::default();
        match old.type_ {
            RolloutType::Progressive => all = old.progressive.unwrap_or_default(),
            RolloutType::ProgressivePerGroup => {
                let old = old.progressive_per_group.unwrap_or_default();
                all.config = old.config;
                all.mandatory_decision_groups = old.mandatory_decision_groups;
            }
            _ => all.config = old.all.unwrap_or_default().config,
        }
        let config = &mut all.config;
        replace(&mut config.max_failures, self.max_failures.as_ref());
        replace(
            &mut config.progress_deadline,
            self.progress_deadline.as_ref(),
        );
        replace(&mut config.min_success_time, self.min_success_time.as_ref());
        all.max_concurrency = self.max_concurrency.clone().or(all.max_concurrency);
        let adds_groups =
            matches!(self.canary, Edit::Set(_)) || matches!(self.stages, Edit::Set(_));
        let before = old.type_.clone();
        let mut new = RolloutStrategy {
            type_: match (&self.strategy, old.type_) {
                (Some(Turns::Of(type_)), _) => type_.clone(),
                (Some(Turns::Growing), _) => RolloutType::All,
                _ if self.max_concurrency.is_some() => RolloutType::Progressive,
                (_, RolloutType::All) if adds_groups => RolloutType::ProgressivePerGroup,
                (_, type_) => type_,
            },
            ..RolloutStrategy::default()
        };
        if let Some(groups) = groups {
            // Only its mandatory groups give a progressive rollout an order.
            let is_progressive = new.type_ == RolloutType::Progressive;
            let starts_over = self.stages != Edit::Keep || new.type_ != before;
            let mandatory = &mut all.mandatory_decision_groups;
            mandatory.retain(|it| {
                it.group_name != CANARY
                    && self.stages == Edit::Keep
                    && !(starts_over && groups.contains(&it.group_name))
            });
            let ours = groups
                .iter()
                .enumerate()
                .filter(|(at, name)| *at == 0 && *name == CANARY || is_progressive && starts_over);
            let ours = ours.map(|(_, name)| MandatoryDecisionGroup {
                group_name: name.clone(),
                group_index: 0,
            });
            mandatory.splice(..0, ours);
        }
        match new.type_ {
            RolloutType::Progressive => new.progressive = Some(all),
            _ if self.max_concurrency.is_some() => {
                return Err(ApplicationError::Flags(
                    "--max-concurrency needs --strategy progressive",
                ));
            }
            RolloutType::ProgressivePerGroup => {
                new.progressive_per_group = Some(RolloutProgressivePerGroup {
                    config: all.config,
                    mandatory_decision_groups: all.mandatory_decision_groups,
                });
            }
            _ if adds_groups => {
                return Err(ApplicationError::Flags(
                    "--canary and --stage need --strategy progressive or per-group",
                ));
            }
            _ => new.all = Some(RolloutAll { config: all.config }),
        }
        Ok(new)
    }
}

fn replace<T: Clone>(field: &mut T, value: Option<&T>) {
    if let Some(value) = value {
        field.clone_from(value);
    }
}
