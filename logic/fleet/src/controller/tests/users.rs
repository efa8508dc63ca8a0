//! What users do to a set. They decide by the stored objects, as the commands do.

use std::rc::Rc;

use muster_api::constants as names;
use muster_contract::annotations::UNDO_ANNOTATION;
use serde_json::Value;

use super::api::Spec;
use super::hub::Hub;
use crate::blueprint::RESTARTED_ANNOTATION;
use crate::controller::Input;
use crate::release::*;
use crate::replicaset::{Verdict, history};

impl Hub {
    pub(super) fn steer<T>(&self, decide: impl FnOnce(Steering<'_>) -> T) -> T {
        let (annotations, compiled) = (self.api.metadata.annotations.as_ref(), self.api.set().1);
        let blueprint = &compiled.config.blueprint;
        decide(Steering {
            releases: Releases::read(annotations).as_ref(),
            history: &history(&self.api.listed()),
            revision: RevisionId::of(&blueprint.hash()),
            manifests: RevisionId::of(&blueprint.manifests_hash()),
            failure: Failure::read(annotations).as_ref(),
            undo: UndoOrder::read(annotations),
            is_refused: Verdict::read(&self.api.status) == Some(Verdict::Invalid),
        })
    }

    pub(super) fn annotate(&mut self, key: &str, value: Option<String>) {
        match value {
            Some(value) => self.api.annotations().insert(key.to_owned(), value),
            None => self.api.annotations().remove(key),
        };
        self.send_set();
    }

    pub(super) fn change(&mut self, change: impl FnOnce(&mut Spec)) {
        let mut spec = self.api.spec.clone();
        change(&mut spec);
        self.api.set_spec(spec);
        self.send_set();
    }

    pub(super) fn roll_out(&mut self, image: u8) {
        self.change(|it| it.image = image);
    }

    pub(super) fn set_option(&mut self, key: &str, value: Value) {
        self.change(|it| Rc::make_mut(&mut it.options)[key] = value);
    }

    pub(super) fn pause(&mut self, clusters: &str) {
        self.annotate(
            names::PAUSED_CLUSTERS_ANNOTATION,
            Some(clusters.replace(' ', ",")),
        );
    }

    pub(super) fn rotate(&mut self) {
        self.api.password += 1;
        self.send(Input::Secrets);
    }

    pub(super) fn restart_pods(&mut self) {
        self.annotate(RESTARTED_ANNOTATION, Some(self.now.to_string()));
    }

    pub(super) fn approve(&mut self, group: &str) {
        let key = format!("{}{group}", names::APPROVAL_ANNOTATION_PREFIX);
        let revision = self.steer(|it| it.approve(None)).unwrap();
        self.annotate(&key, Some(revision.to_string()));
    }

    pub(super) fn abort(&mut self, rollback: bool) {
        let (revision, release) = self.steer(|it| it.abort()).unwrap();
        let cause = Cause {
            reason: "bad".to_owned(),
            cluster: None,
        };
        let failure = Failure {
            rollback,
            release,
            by: Some("ann".to_owned()),
            ..Failure::new(revision, cause, self.now)
        };
        if self.is_down {
            self.api.note(&failure);
        }
        self.annotate(names::FAILED_ANNOTATION, Some(failure.to_string()));
    }

    pub(super) fn retry(&mut self) {
        self.go(self.steer(|it| it.retry()).unwrap());
    }

    /// Does what `retry --failed` does, apart from the deadlines in the works.
    pub(super) fn retry_clusters(&mut self) {
        self.api.annotations().remove(names::FAILED_ANNOTATION);
        self.annotate(names::RETRIED_ANNOTATION, Some(self.now.to_string()));
    }

    pub(super) fn undo(&mut self, to: Option<u32>) {
        self.go(self.steer(|it| it.undo(to)).unwrap());
    }

    /// Returns the image and the restart of a stored revision.
    pub(super) fn shipped(&self, revision: RevisionId) -> Option<(u8, Option<String>)> {
        let blueprint = self.api.blueprint(revision)?;
        let image = blueprint.manifests().next()?["spec"]["image"].to_string();
        Some((
            image.parse().ok()?,
            blueprint.variations().restarted_at.clone(),
        ))
    }

    fn go(&mut self, way: Way) {
        match way {
            Way::Already => {}
            Way::Unmark => self.annotate(names::FAILED_ANNOTATION, None),
            Way::Restore(to, order) => {
                let order = order.unwrap_or(UndoOrder {
                    manifests: to.manifests,
                    from: 0,
                    to: to.number,
                });
                let (image, restart) = self.shipped(to.revision).unwrap();
                let annotations = self.api.annotations();
                annotations.insert(UNDO_ANNOTATION.to_owned(), order.to_string());
                annotations.remove(RESTARTED_ANNOTATION);
                annotations.extend(restart.map(|it| (RESTARTED_ANNOTATION.to_owned(), it)));
                self.roll_out(image);
            }
        }
    }
}
