//! The diff of all applications of a tree.

use muster_ctl::access::Access;
use muster_ctl::error::CommandError;
use muster_ctl::output::{Format, document};
use muster_ctl::target::Target;
use serde_json::{Value, json};

use super::moves::{self, Traffic};
use super::plan::Plan;
use super::review::{Consent, Outcome, Review, Scrutiny, print_for_any_reader};
use super::{blind, successors};
use crate::cli::client::tree::{Loaded, Tally, Tree};

/// What an apply would do about one set.
struct Entry {
    target: Target,
    folder: String,
    is_pruned: bool,
    review: Result<Review, CommandError>,
}

impl Entry {
    fn outcome(&self) -> Outcome {
        let least = if self.is_pruned {
            Outcome::Changes
        } else {
            Outcome::NoChanges
        };
        (self.review.as_ref()).map_or(Outcome::Errors, |it| it.outcome().max(least))
    }

    fn refusal(&self) -> Option<&CommandError> {
        self.review.as_ref().map_or_else(Some, Review::refusal)
    }

    fn text(&self) -> String {
        let Self { target, folder, .. } = self;
        let verb = if self.is_pruned { " is deleted," } else { "" };
        let gone = if self.is_pruned {
            ", which is gone"
        } else {
            ""
        };
        let review = self.review.iter().map(ToString::to_string);
        let refusal = self.refusal().map(|it| format!("refused: {it}"));
        let body = review.chain(refusal).collect::<Vec<_>>().join("\n\n");
        format!("=== {target}{verb} from {folder}{gone}\n{body}")
    }

    async fn as_json(&self) -> Value {
        let mut all = match &self.review {
            Ok(review) => review.as_json(&self.target).await,
            Err(error) => json!({"refusal": error.to_string()}),
        };
        all["namespace"] = self.target.access.namespace.as_str().into();
        all["name"] = self.target.name.as_str().into();
        all["folder"] = self.folder.as_str().into();
        all["pruned"] = self.is_pruned.into();
        all
    }
}

/// The reviews in the order of the apply.
pub(crate) struct TreeReview(Vec<Entry>);

impl TreeReview {
    pub(crate) async fn read(
        tree: &Tree,
        access: &Access,
        prunes: bool,
        mut scrutiny: Scrutiny<'_>,
    ) -> Result<Self, CommandError> {
        let Loaded {
            applications,
            stale,
        } = Box::pin(tree.load(access, prunes)).await?;
        scrutiny.skips_unchanged = true;
        let needs: Vec<_> = applications.iter().map(|it| it.needs.clone()).collect();
        let mut entries = Vec::new();
        let mut tally = Tally::new("compared", applications.len());
        for application in applications {
            let (target, flags) = (application.target, &application.flags);
            let review = Review::of_manifests(&target, application.documents, flags, &scrutiny);
            let review = Box::pin(review).await;
            let forecast = review.as_ref().ok().and_then(|it| it.forecast.as_ref());
            let id = format!("{}/{}", target.access.namespace, target.name);
            (scrutiny.timelines).extend(forecast.map(|it| (id, it.rehearsal.healthy.clone())));
            entries.push(Entry {
                target,
                folder: application.folder,
                is_pruned: false,
                review,
            });
            tally.add();
        }
        follow_moves(&mut entries, &needs)?;
        let is_script = scrutiny.consent == Consent::Absent;
        let mut refusal = stale.refuse_majority().err().filter(|_| is_script);
        for set in stale.sets {
            let target = Target::new(&access.client, &set.namespace, &set.name);
            let mut review = Box::pin(deletion(&target, &scrutiny, &entries)).await;
            if let Ok(review) = &mut review {
                review.refusal = refusal.take();
            }
            entries.push(Entry {
                review,
                target,
                folder: set.folder.display().to_string(),
                is_pruned: true,
            });
        }
        let reviews = entries.iter_mut().flat_map(|it| &mut it.review);
        let planned: Vec<_> = reviews.filter_map(|it| it.planned.take()).collect();
        for Entry { target, review, .. } in &mut entries {
            let Ok(review) = review else { continue };
            if let Some(report) = &mut review.report {
                let previews = report.previews_mut();
                Box::pin(successors::keep_planned(target, previews, &planned)).await;
            }
            review.follow_consent(target);
        }
        Ok(Self(entries))
    }

    /// Prints the applications that would change, and counts the others.
    pub(crate) async fn print(&self, format: Option<Format>) -> Result<Outcome, CommandError> {
        let outcome = self.0.iter().map(Entry::outcome).max();
        let outcome = outcome.unwrap_or(Outcome::NoChanges);
        let text = if let Some(format) = format {
            let mut applications = Vec::new();
            for entry in &self.0 {
                applications.push(entry.as_json().await);
            }
            let all =
                json!({"hasChanges": outcome != Outcome::NoChanges, "applications": applications});
            document(&all, "the diff", format.into())?
        } else {
            let count = |outcome| self.0.iter().filter(|it| it.outcome() == outcome).count();
            let summary = format!(
                "{} to change, {} unchanged, {} with errors",
                count(Outcome::Changes),
                count(Outcome::NoChanges),
                count(Outcome::Errors)
            );
            let shown = self
                .0
                .iter()
                .filter(|it| it.outcome() != Outcome::NoChanges);
            shown
                .map(Entry::text)
                .chain([summary])
                .collect::<Vec<_>>()
                .join("\n\n")
        };
        print_for_any_reader(&text)?;
        self.0
            .iter()
            .flat_map(|it| &it.review)
            .for_each(Review::note);
        Ok(outcome)
    }
}

/// Shows the objects that move to another application as kept. Fails if the apply could not order that.
fn follow_moves(entries: &mut [Entry], needs: &[Vec<usize>]) -> Result<(), CommandError> {
    let take = |it: &mut Entry| {
        it.review
            .as_mut()
            .map(|it| std::mem::take(&mut it.traffic))
            .ok()
    };
    let all: Vec<Traffic> = entries
        .iter_mut()
        .map(|it| take(it).unwrap_or_default())
        .collect();
    moves::order(&Vec::from_iter(&all), needs)?;
    for (from, own) in all.iter().enumerate() {
        for to in (0..all.len()).filter(|it| own.to(&all[*it]).is_some()) {
            if let Ok([giver, gainer]) = entries.get_disjoint_mut([from, to])
                && let (Ok(review), Ok(other)) = (&mut giver.review, &gainer.review)
                && let Some(report) = &mut review.report
            {
                let set = format!("{}/{}", gainer.target.access.namespace, gainer.target.name);
                successors::hand_over(
                    report.previews_mut(),
                    |it| own.drops(it),
                    (&set, &other.specs),
                );
            }
        }
    }
    Ok(())
}

/// Reviews the deletion of a set, which comes after the changes of the `earlier` ones.
async fn deletion(
    target: &Target,
    scrutiny: &Scrutiny<'_>,
    earlier: &[Entry],
) -> Result<Review, CommandError> {
    let mut plan = Box::pin(Plan::of_change(target, &target.get().await?, None)).await?;
    plan.is_estimate |= blind::is_previewer(target).await;
    let mut review = Review::of_plan(target, &plan, scrutiny).await?;
    for entry in earlier {
        if let (Some(report), Ok(other)) = (&mut review.report, &entry.review) {
            let set = format!("{}/{}", entry.target.access.namespace, entry.target.name);
            successors::hand_over(report.previews_mut(), |_| true, (&set, &other.specs));
        }
    }
    Ok(review)
}
