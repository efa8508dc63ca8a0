//! Gathers what the [decision about a deletion](muster_work::removal) needs. Pruning, deletion,
//! eviction, recreation, previews and the deletion of kept objects all ask here.

use std::collections::HashSet;

use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_contract::consent::Consent;
use muster_contract::manifest::{Gvk, ParsedManifest};
use muster_contract::wanted::Wanted;
use muster_work::executor::Rights;
use muster_work::keys::Claims;
use muster_work::ownership::{ObjectId, Orphans, Owner};
use muster_work::plan::gate::Limits;
use muster_work::preview::UNKNOWN_VOLUME;
use muster_work::protection::{
    Origin, deletes_its_claims, has_kept_values, is_container, is_custom, is_definition,
    is_namespace, is_secret, is_storage, keep_annotation,
};
use muster_work::removal::{
    Candidate, Cause, Contents, Facts, Findings, Keep, Occupant, Removal, Screening, screen,
};
use serde_json::Value;

use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::client::spoke::Target;
use crate::env::Env;
use crate::gate::Reader;
use crate::pass::ancestry::{Fate, Owners};
use crate::pass::contents::{CLAIMS, Found, inside, name_of, uid_of};
use crate::pass::dependents::{Dependent, Scope, Surveys};
use crate::pass::keys::{self, KeySearch};
use crate::pass::locked_data::Search;
use crate::pass::occupants::{Container, Remover, Tenant, occupant, tenants};
use crate::pass::volumes::{self, Volumes};

/// Why, and on what conditions, objects are removed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Terms<'a> {
    /// Without one, all objects stay.
    pub(crate) cause: Option<Cause>,
    pub(crate) limits: Limits<'a>,
    pub(crate) orphans: Option<&'a Orphans<'a>>,
    pub(crate) consent: Option<&'a Consent>,
    pub(crate) wanted: Option<&'a Wanted>,
    /// The manifests that ask for their objects to be kept.
    pub(crate) keeping: &'a [&'a ParsedManifest],
}

impl<'a> Terms<'a> {
    pub(crate) const fn new(cause: Option<Cause>, limits: Limits<'a>) -> Self {
        Self {
            cause,
            limits,
            orphans: None,
            consent: None,
            wanted: None,
            keeping: &[],
        }
    }

    fn kept_by(&self, id: ObjectId<'_>, live: &Value) -> Option<&'static str> {
        let manifest = self.keeping.iter().find(|it| {
            (it.gvk().group, it.gvk().kind, it.name()) == (id.group, Gvk::of(live).kind, id.name)
                && ["", it.namespace()].contains(&id.namespace)
        });
        let own = manifest.and_then(|it| keep_annotation(&it.object));
        own.or_else(|| self.wanted?.kept_by(live))
    }
}

/// Decides about an object whose manifest stays: one that is created again, or a finished hook.
pub(super) async fn judge_in_place(
    env: &Env,
    limits: Limits<'_>,
    target: Target<'_>,
    live: &Value,
    owner: &Owner,
    cause: Cause,
) -> Result<Removal, ApiError> {
    let holder = Holder {
        owner: owner.clone(),
        since: None,
    };
    let mut judge = Judge::new(env, Terms::new(Some(cause), limits), Remover::Nobody);
    Ok(judge
        .judge(&target.entry(live), live, &holder)
        .await?
        .removal)
}

/// The record that an object leaves. The default is none.
#[derive(Debug, Clone, Default)]
pub(crate) struct Holder {
    pub(crate) owner: Owner,
    pub(crate) since: Option<jiff::Timestamp>,
}

impl Holder {
    pub(crate) fn of(record: &AppliedManifestWork) -> Self {
        Self {
            owner: applied_work::owner(record),
            since: applied_work::created_at(record),
        }
    }
}

/// What happens to an object, and what would go with it.
#[derive(Debug)]
pub(crate) struct Judgement {
    pub(crate) removal: Removal,
    pub(crate) contents: Contents,
    pub(crate) is_protected: bool,
}

/// Decides about the objects of one removal, those inside a container before that.
pub(crate) struct Judge<'a> {
    env: &'a Env,
    terms: Terms<'a>,
    remover: Remover<'a>,
    /// Read for the first container.
    tenants: Option<Vec<Tenant>>,
    owners: Owners,
    surveys: Surveys,
    volumes: Volumes,
    keys: KeySearch,
    /// The names of the APIServices that this removal deletes.
    withdrawn: Vec<String>,
    /// The UIDs of the objects that are still there, and that a yes to this removal deletes.
    pub(crate) going: HashSet<String>,
    /// The objects that stay, and so keep their containers.
    pub(crate) kept: Vec<AppliedManifestResourceMeta>,
}

impl<'a> Judge<'a> {
    pub(crate) fn new(env: &'a Env, terms: Terms<'a>, remover: Remover<'a>) -> Self {
        Self {
            env,
            terms,
            remover,
            tenants: None,
            owners: Owners::default(),
            surveys: Surveys::default(),
            volumes: Volumes::default(),
            keys: KeySearch::default(),
            withdrawn: Vec::new(),
            going: HashSet::new(),
            kept: Vec::new(),
        }
    }

    pub(crate) async fn judge(
        &mut self,
        resource: &AppliedManifestResourceMeta,
        live: &Value,
        holder: &Holder,
    ) -> Result<Judgement, ApiError> {
        let (terms, id) = (self.terms, ObjectId::from(resource));
        let facts = Facts {
            cause: terms.cause,
            id,
            live,
            recorded_uid: &resource.uid,
            owner: &holder.owner,
            recorded_at: holder.since,
            is_orphaned: terms.orphans.is_some_and(|it| it.contains(id)),
            kept_by: terms.kept_by(id, live),
            policy: terms.limits.policy,
            consent: terms.consent,
        };
        let candidate = match screen(&facts) {
            Screening::Open(candidate) => candidate,
            Screening::Spared(removal) => {
                return Ok(Judgement {
                    removal,
                    contents: Contents::default(),
                    is_protected: terms.limits.policy.protects(live),
                });
            }
        };
        let is_protected = candidate.is_protected();
        let mut found = Found::default();
        let findings = Box::pin(self.inspect(resource, live, candidate, &mut found)).await?;
        let removal = candidate.decide(&findings);
        if (id.group, id.resource) == ("apiregistration.k8s.io", "apiservices")
            && matches!(removal, Removal::Delete(_))
        {
            self.withdrawn.push(id.name.to_owned());
        }
        if let (Remover::Set { .. }, Removal::Release(Keep::NoConsent, _)) =
            (self.remover, &removal)
        {
            let going = found.all().map(|it| it.1).chain([live]);
            self.going.extend(going.map(|it| uid_of(it).to_owned()));
        }
        Ok(Judgement {
            removal,
            contents: findings.contents,
            is_protected,
        })
    }

    async fn inspect(
        &mut self,
        resource: &AppliedManifestResourceMeta,
        live: &Value,
        candidate: Candidate<'_>,
        found: &mut Found,
    ) -> Result<Findings, ApiError> {
        let is_protected = candidate.is_protected();
        // Whether the objects of others count, and the keys of data that stays.
        let is_careful = is_protected || candidate.is_plain();
        let (env, id, rights) = (self.env, ObjectId::from(resource), self.terms.limits.rights);
        let reader = Reader::new(env, rights);
        let mut findings = Findings {
            is_denied: !reader.may_delete(resource.into()).await?,
            ..Findings::default()
        };
        findings.occupant = self.successor(resource, live).await;
        if findings.occupant.is_none() && is_container(id) {
            findings.occupant = self.tenant_of(Container { id, live }).await?;
        }
        if findings.is_denied || findings.occupant.is_some() {
            return Ok(findings);
        }
        *found = inside(&env.spoke, id, live, is_careful, &self.withdrawn).await?;
        findings.occupant = self.guarded(found, is_protected);
        if is_careful {
            let of_work = self.drop_transient(found).await?;
            findings.occupant = findings.occupant.or(of_work);
        }
        let may_own_claims = candidate.keeps_claims() && may_own_data(id);
        if findings.occupant.is_none()
            && (is_protected && !is_storage(id) || deletes_its_claims(live) || may_own_claims)
        {
            findings.occupant =
                Box::pin(self.add_dependents(id, live, found, is_protected)).await?;
        }
        if findings.occupant.is_none() && is_protected {
            let why = Box::pin(self.objection(id, live, found)).await?;
            findings.occupant = why.map(staying);
        }
        let is_key = findings.occupant.is_none()
            && is_careful
            && Box::pin(self.add_keys(id, live, found, &mut findings)).await?;
        found.is_partial &= is_protected;
        findings.has_claims = !is_container(id) && found.all().any(|it| it.0 == CLAIMS);
        findings.contents = found.contents();
        if findings.occupant.is_none() && is_protected {
            let volumes = Box::pin(self.erased_volumes(id, live, found)).await?;
            findings.contents.lines.extend(volumes);
        }
        reader.conceal(id, &mut findings.contents);
        let (kinds, lines) = (self.terms.limits.kinds, &mut findings.contents.lines);
        let hazard = kinds.hazard(id.group, Gvk::of(live).kind, live);
        lines.extend(hazard.filter(|_| is_protected).map(|it| it.to_string()));
        if has_kept_values(live) && !self.going.is_empty() {
            // Without a yes, that data stays, and so does the Secret.
            lines.push("its kept values".to_owned());
        } else if is_key {
            lines.push("the values that deleted data has needed".to_owned());
        }
        Ok(findings)
    }

    /// Names another work or set that wants an object, and may write it.
    async fn successor(
        &self,
        resource: &AppliedManifestResourceMeta,
        live: &Value,
    ) -> Option<Occupant> {
        let Remover::Works {
            works, may_wait, ..
        } = self.remover
        else {
            return None;
        };
        for (work, is_untried) in self.env.claims.wanting(works, resource, live) {
            let rights = work.rights();
            let is_peer = [&Rights::Agent, self.terms.limits.rights].contains(&&rights);
            let may = Reader::new(self.env, &rights).may_create(resource.into());
            // A review that fails counts as a yes, which only keeps an object.
            if is_peer || may.await.unwrap_or(true) {
                return Some(Occupant {
                    what: format!("work {} wants it", work.name),
                    is_leaving: is_untried && may_wait,
                });
            }
        }
        Some(Occupant {
            what: format!("set {} wants it", self.terms.wanted?.wanted_by(live)?),
            is_leaving: false,
        })
    }

    /// Finds the claims that keep a Secret, or else the keys that the deletion of an object puts at
    /// risk. Returns whether the object is the key to claims that go only with a consent.
    async fn add_keys(
        &mut self,
        id: ObjectId<'_>,
        live: &Value,
        found: &Found,
        findings: &mut Findings,
    ) -> Result<bool, ApiError> {
        let (spoke, mut going) = (&self.env.spoke, self.going.clone());
        let is_in_place = self.terms.cause.is_some_and(Cause::is_in_place);
        if is_secret(id) && !is_in_place {
            let locked = (self.keys.locked(spoke, live, &Claims::default(), &going)).await?;
            findings.locked = (locked.staying.first()).map(|it| keys::reason(id.namespace, it));
            return Ok(locked.has_going);
        }
        // Every release replaces its hooks, which must stay cheap.
        if may_own_data(id) && (!is_in_place || is_custom(id.group)) {
            let all = found.all().map(|it| it.1).chain([live]);
            going.extend(all.map(|it| uid_of(it).to_owned()));
            let at_risk = (self.keys).at_risk(spoke, &mut self.owners, id.namespace, &going);
            findings.keys = at_risk.await?;
        }
        Ok(false)
    }

    /// Describes the volumes that Kubernetes erases with an object, or with what was `found`.
    async fn erased_volumes(
        &mut self,
        id: ObjectId<'_>,
        live: &Value,
        found: &Found,
    ) -> Result<Option<String>, ApiError> {
        let claims = claims_among(id, live, found);
        let volumes = self.volumes.of(&self.env.spoke, &claims).await?;
        let names: Vec<_> = volumes.iter().map(|it| &*it.name).collect();
        let described = match names[..] {
            [] => None,
            [name] => Some(format!("its volume {name}, which is erased")),
            _ => Some(format!(
                "its volumes {}, which are erased",
                names.join(", ")
            )),
        };
        let is_unknown = self.volumes.are_hidden && !claims.is_empty();
        Ok(described.or_else(|| is_unknown.then(|| UNKNOWN_VOLUME.to_owned())))
    }

    /// Says why no consent lets an object go with what was `found`.
    async fn objection(
        &mut self,
        id: ObjectId<'_>,
        live: &Value,
        found: &Found,
    ) -> Result<Option<String>, ApiError> {
        let (spoke, cause) = (&self.env.spoke, self.terms.cause);
        if has_kept_values(live) && !cause.is_some_and(Cause::is_in_place) {
            let data = self.locked_data(id.namespace).await?;
            return Ok(data.map(|it| format!("it may be the key to {it}, which stays")));
        }
        let claims = claims_among(id, live, found);
        if cause == Some(Cause::KeptDeleted)
            && (is_storage(id) || is_namespace(id))
            && let Some(pod) = volumes::user(spoke, &mut self.owners, &claims, &self.going).await?
        {
            let what = if is_storage(id) {
                "it"
            } else {
                "a claim in it"
            };
            return Ok(Some(format!("pod {pod} uses {what}")));
        }
        let volumes = self.volumes.of(spoke, &claims).await?;
        let volume = volumes.iter().find(|it| it.is_kept).map(|it| &it.name);
        Ok(volume.map(|it| format!("that would erase the volume {it}, which is kept")))
    }

    /// Names data of the set that stays.
    async fn locked_data(&self, namespace: &str) -> Result<Option<String>, ApiError> {
        let search = Search {
            env: self.env,
            limits: self.terms.limits,
            going: &self.going,
        };
        let mut data = search.among(&self.kept).await?;
        if let Remover::Works { remaining, .. } | Remover::Set { remaining, .. } = self.remover {
            if data.is_none() {
                data = search.in_namespace(namespace).await?;
            }
            if data.is_none() {
                data = search.in_set(remaining).await?;
            }
        }
        Ok(data)
    }

    /// Returns what needs a Namespace or CRD.
    async fn tenant_of(&mut self, container: Container<'_>) -> Result<Option<Occupant>, ApiError> {
        if self.tenants.is_none() {
            self.tenants = Some(tenants(self.env, self.remover).await?);
        }
        let tenants = self.tenants.as_deref().unwrap_or_default();
        Ok(occupant(self.env, container, &self.kept, tenants).await)
    }

    /// Adds the data that the garbage collector would take with an object, or with what was `found` in
    /// it, however indirectly. Returns what forbids that.
    async fn add_dependents(
        &mut self,
        id: ObjectId<'_>,
        live: &Value,
        found: &mut Found,
        is_protected: bool,
    ) -> Result<Option<Occupant>, ApiError> {
        let (spoke, kinds) = (&self.env.spoke, self.terms.limits.kinds);
        let scope = Scope {
            namespace: id.namespace.to_owned(),
            // Every release replaces its hooks, which must not cost a request for each type.
            is_claims_only: !is_protected
                || matches!((id.group, id.resource), ("batch", "jobs") | ("", "pods")),
        };
        let survey = self
            .surveys
            .of(spoke, &mut self.owners, kinds, scope)
            .await?;
        let class = kinds.class(id.group, Gvk::of(live).kind);
        found.is_partial |= survey.gaps.may_hide_data(id, class);
        let going = found.all().map(|it| it.1).chain([live]);
        let mut going: HashSet<_> = going.map(|it| uid_of(it).to_owned()).collect();
        // What is inside a container can own further objects, so this repeats until nothing is added.
        let mut known = 0;
        while std::mem::replace(&mut known, going.len()) < going.len() {
            for dependent in &survey.dependents {
                let (target, object) = (dependent.target(), &dependent.object);
                if !dependent.ancestry.includes(&going) || !going.insert(uid_of(object).to_owned())
                {
                    continue;
                }
                if keep_annotation(object).is_some() {
                    return Ok(Some(staying(format!("it owns {target}, which is kept"))));
                }
                if !is_container(target.id()) {
                    found.add(target.resource, object.clone());
                } else if let Some(occupant) =
                    self.add_container(dependent, &mut going, found).await?
                {
                    let what = format!("it owns {target}, and {}", occupant.what);
                    return Ok(Some(Occupant { what, ..occupant }));
                }
            }
        }
        Ok(None)
    }

    /// Adds a Namespace or CRD that is `going` with its owner, unless all in it is that owner's, too.
    async fn add_container(
        &mut self,
        container: &Dependent,
        going: &mut HashSet<String>,
        found: &mut Found,
    ) -> Result<Option<Occupant>, ApiError> {
        let (spoke, target) = (&self.env.spoke, container.target());
        let (id, live) = match spoke.get::<Value>(target).await {
            Ok(Some(live)) => (target.id(), live),
            Ok(None) => return Ok(None),
            Err(error) if error.is_forbidden() => (target.id(), container.object.clone()),
            Err(error) => return Err(error),
        };
        let contents = inside(spoke, id, &live, true, &self.withdrawn).await?;
        let tenant = self.tenant_of(Container { id, live: &live }).await?;
        if let Some(occupant) = tenant.or_else(|| self.guarded(&contents, true)) {
            return Ok(Some(occupant));
        }
        let mut is_data = contents.is_partial;
        for (resource, objects) in contents.objects {
            for object in objects {
                let ancestry = self.owners.ancestry(spoke, &object).await?;
                // The data among the owner's objects is a dependent itself.
                if ancestry.fate != Fate::Collected
                    && !ancestry.includes(going)
                    && going.insert(uid_of(&object).to_owned())
                {
                    found.add(&resource, object);
                    is_data = true;
                }
            }
        }
        if is_data {
            found.add(target.resource, container.object.clone());
        }
        Ok(None)
    }

    /// Returns an object inside that no deletion of its container may take: it asks to be kept, or
    /// it is data that no consent could name here.
    fn guarded(&self, found: &Found, is_protected: bool) -> Option<Occupant> {
        let is_guarded = |object: &Value| {
            keep_annotation(object).is_some()
                || Origin::annotated(object) == Some(Origin::Adopted)
                || !is_protected && self.terms.limits.policy.protects(object)
        };
        let (resource, object) = found.all().find(|it| is_guarded(it.1))?;
        let name = name_of(object);
        Some(staying(format!(
            "it contains {resource} {name}, which is kept"
        )))
    }

    /// Drops the objects that do not stay by themselves. Returns one that a work has yet to remove.
    async fn drop_transient(&mut self, found: &mut Found) -> Result<Option<Occupant>, ApiError> {
        let (mut of_work, is_preview) = (None, matches!(self.remover, Remover::Set { .. }));
        for (resource, objects) in &mut found.objects {
            for object in std::mem::take(objects) {
                match self.owners.ancestry(&self.env.spoke, &object).await?.fate {
                    Fate::Collected => {}
                    // A yes deletes it first, as it does the resources of a CRD.
                    Fate::Stays if is_preview && self.going.contains(uid_of(&object)) => {}
                    Fate::OfWork => {
                        let name = name_of(&object);
                        of_work.get_or_insert_with(|| format!("it contains {resource} {name}"));
                    }
                    Fate::Stays => objects.push(object),
                }
            }
        }
        let is_leaving = match self.remover {
            // A preview removes nothing. The works that stay are its tenants.
            Remover::Set { .. } => return Ok(None),
            Remover::Works { may_wait, .. } => may_wait,
            Remover::Nobody => false,
        };
        Ok(of_work.map(|what| Occupant { what, is_leaving }))
    }
}

/// Returns whether an object may run pods, or own claims and Secrets.
fn may_own_data(id: ObjectId<'_>) -> bool {
    ["apps", "batch"].contains(&id.group)
        || ["pods", "replicationcontrollers"].contains(&id.resource)
        || is_custom(id.group)
        || is_definition(id)
}

fn claims_among<'a>(id: ObjectId<'a>, live: &'a Value, found: &'a Found) -> Vec<&'a Value> {
    let all = found.all().chain([(id.resource, live)]);
    all.filter(|it| it.0 == CLAIMS).map(|it| it.1).collect()
}

const fn staying(what: String) -> Occupant {
    Occupant {
        what,
        is_leaving: false,
    }
}
