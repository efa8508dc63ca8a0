//! Incidents that need an application of their own. The seed chooses their details, and their sets
//! stay in the fleet for the steps that follow.

mod handovers;
mod keys;
mod removals;
mod restores;
mod stage;
mod strangers;

use anyhow::Result;

use self::stage::Stage;
use super::plan::Scene;
use super::session::Session;

pub(super) async fn play(session: &mut Session, scene: Scene, choices: u64) -> Result<()> {
    session.note(&format!("The scene {scene:?} begins."))?;
    let stage = &mut Stage::new(session, scene.set(), choices);
    let played = match scene {
        Scene::GeneratedPassword => Box::pin(keys::generated_password(stage)).await,
        Scene::TakeoverFromHelm => Box::pin(keys::takeover_from_helm(stage)).await,
        Scene::OperatorsKey => Box::pin(keys::operators_key(stage)).await,
        Scene::HandWrittenSet => Box::pin(strangers::hand_written_set(stage)).await,
        Scene::WorkWithoutSet => Box::pin(strangers::work_without_set(stage)).await,
        Scene::NamesakeOfHelm => Box::pin(strangers::namesake_of_helm(stage)).await,
        Scene::NamesakeOfHook => Box::pin(strangers::namesake_of_hook(stage)).await,
        Scene::VariableInName => Box::pin(handovers::variable_in_name(stage)).await,
        Scene::MoveToTeam => Box::pin(handovers::move_to_team(stage)).await,
        Scene::MissedMark => Box::pin(handovers::missed_mark(stage)).await,
        Scene::WrongFolder => Box::pin(removals::wrong_folder(stage)).await,
        Scene::NarrowerSelection => Box::pin(removals::narrower_selection(stage)).await,
        Scene::CancelledRemoval => Box::pin(removals::cancelled_removal(stage)).await,
        Scene::CancelledPruning => Box::pin(removals::cancelled_pruning(stage)).await,
        Scene::Suspension => Box::pin(removals::suspension(stage)).await,
        Scene::OfflinePreview => Box::pin(removals::offline_preview(stage)).await,
        Scene::BeforeBackup => Box::pin(restores::before_backup(stage)).await,
        Scene::AfterBackup => Box::pin(restores::after_backup(stage)).await,
        Scene::AfterRestore => Box::pin(restores::after_restore(stage)).await,
    };
    Box::pin(stage.clear()).await?;
    played
}
