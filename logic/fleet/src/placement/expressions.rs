//! The `celSelector`s of a placement.

use muster_api::placement::ClusterPredicate;
use muster_cel::{Environment, Evaluation, Failure, Patterns, Program};
use serde_json::json;

use super::error::PlacementError;
use super::inputs::ClusterFacts;

/// The cost limit of one selection, in cel-go units, including one for every eight bytes of input.
const BUDGET: u64 = 2_000_000;
/// The most expressions of a placement. Each is parsed for every selection.
const MAX_EXPRESSIONS: usize = 16;
const ENVIRONMENT: Environment = Environment {
    variables: &["managedCluster"],
    functions: &[],
    max_characters: 1024,
};

/// The expressions of each predicate, and what they may still cost.
pub(super) struct Expressions {
    programs: Vec<Vec<Program>>,
    budget: u64,
    patterns: Patterns,
}

impl Expressions {
    pub(super) fn compile(predicates: &[ClusterPredicate]) -> Result<Self, PlacementError> {
        let (mut programs, mut count) = (Vec::new(), 0);
        for (index, predicate) in predicates.iter().enumerate() {
            let selector = predicate
                .required_cluster_selector
                .iter()
                .flat_map(|it| &it.cel_selector);
            let compiled = selector.flat_map(|it| &it.cel_expressions).enumerate().map(|(at, text)| {
                count += 1;
                let too_many = || Err(Failure::Error(format!("a placement can have {MAX_EXPRESSIONS} expressions")));
                let program = if count > MAX_EXPRESSIONS { too_many() } else { Program::compile(text, &ENVIRONMENT) };
                program.map_err(|cause| PlacementError::Expression {
                    field: format!("spec.predicates[{index}].requiredClusterSelector.celSelector.celExpressions[{at}]"),
                    cause,
                })
            });
            programs.push(compiled.collect::<Result<_, _>>()?);
        }
        Ok(Self {
            programs,
            budget: BUDGET,
            patterns: Patterns::default(),
        })
    }

    /// Returns whether all expressions of a predicate are true. As upstream, an error is not.
    pub(super) fn hold(&mut self, predicate: usize, name: &str, cluster: &ClusterFacts) -> bool {
        let programs = &self.programs[predicate];
        if programs.is_empty() || self.budget == 0 {
            return programs.is_empty();
        }
        let mut object = cluster.details();
        object["metadata"]["name"] = name.into();
        object["metadata"]["labels"] = json!(cluster.labels);
        object["spec"] = json!({"taints": cluster.taints});
        object["status"]["clusterClaims"] = json!(cluster.claims);
        let variables = [muster_cel::from_json(&object)];
        let mut evaluation = Evaluation::new(&variables, self.budget)
            .with_patterns(std::mem::take(&mut self.patterns));
        let other = programs
            .iter()
            .map(|it| evaluation.truth(it))
            .find(|it| *it != Ok(true));
        let input =
            (cluster.details.len() / 8 + cluster.labels.len() + cluster.claims.len()) as u64;
        self.budget = match other {
            Some(Err(Failure::TooExpensive)) => 0,
            _ => self.budget.saturating_sub(evaluation.used() + input),
        };
        self.patterns = evaluation.into_patterns();
        other.is_none()
    }

    /// Fails if some clusters were left out only because the budget was used up.
    pub(super) fn finish(self) -> Result<(), PlacementError> {
        if self.budget > 0 {
            return Ok(());
        }
        Err(PlacementError::Expression {
            field: "spec.predicates".to_owned(),
            cause: Failure::TooExpensive,
        })
    }
}
