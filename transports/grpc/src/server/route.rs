//! Decides which service takes a call, and which right the caller needs for it.

use muster_apimachinery::validation::is_dns_label;
use muster_cloudevents::extension::CLUSTER_NAME;
use muster_cloudevents::work::Form;
use muster_cloudevents::{Action, DataType, Event, EventType, SubResource};
use tonic::Status;

use super::agents::Agents;
use super::errors::denied;
use super::objects::Kind;
use super::reviews::Right;
use crate::proto::SubscriptionRequest;

const WORK_GROUP: &str = "work.open-cluster-management.io";

/// The service of a call, with the name of its cluster or source.
pub(super) enum Route<'a> {
    Agents(&'a Agents, String),
    Objects(&'static Kind, String),
    Sources(String),
}

/// Names become namespaces, label values and parts of URLs.
fn name(what: &str, name: &str) -> Result<String, Status> {
    match name {
        "" => Err(denied(format_args!("missing {what}"))),
        _ if is_dns_label(name) => Ok(name.to_owned()),
        _ => Err(denied(format_args!("the {what} is not a DNS label"))),
    }
}

pub(super) fn source_right(verb: &'static str, id: &str) -> Result<Right, Status> {
    let id = name("source", id)?;
    Ok(Right::Source { verb, id })
}

fn of_cluster<'a>(
    agents: Option<&'a Agents>,
    data_type: &DataType,
    cluster: &str,
    verb: &'static str,
    is_status: bool,
) -> Result<(Route<'a>, Right), Status> {
    let cluster = name("cluster name", cluster)?;
    let (route, group, resource) = if let Some(agents) = agents.filter(|it| it.carries(data_type)) {
        let resource = if is_status {
            "manifestworks/status"
        } else {
            "manifestworks"
        };
        (Route::Agents(agents, cluster.clone()), WORK_GROUP, resource)
    } else if let Some(kind) = Kind::of(data_type) {
        let resource = kind.status.filter(|_| is_status).unwrap_or(kind.plural);
        (Route::Objects(kind, cluster.clone()), kind.group, resource)
    } else if data_type.group == Form::Bundles.data_type().group {
        let why = "the hub sends works by another transport or in another dialect";
        return Err(denied(format_args!(
            "unsupported event type {data_type}: {why}"
        )));
    } else {
        return Err(denied("unsupported event type"));
    };
    Ok((
        route,
        Right::Cluster {
            verb,
            group,
            resource,
            cluster,
        },
    ))
}

pub(super) fn subscription<'a>(
    agents: Option<&'a Agents>,
    request: &SubscriptionRequest,
) -> Result<(Route<'a>, Right), Status> {
    // Maestro ignores the data type of a source.
    if request.cluster_name.is_empty() && !request.source.is_empty() {
        let right = source_right("sub", &request.source)?;
        return Ok((Route::Sources(request.source.clone()), right));
    }
    let invalid = |why| denied(format_args!("invalid subscription request: {why}"));
    if request.cluster_name.is_empty() {
        return Err(invalid("missing cluster name"));
    }
    let data_type = request
        .data_type
        .parse()
        .map_err(|_| invalid("invalid data type"))?;
    of_cluster(agents, &data_type, &request.cluster_name, "watch", false)
}

pub(super) fn event<'a>(
    agents: Option<&'a Agents>,
    event_type: &EventType,
    event: &Event,
) -> Result<(Route<'a>, Right), Status> {
    let EventType {
        data_type,
        sub_resource,
        action,
    } = event_type;
    let is_status = *sub_resource == SubResource::Status;
    // A source sends specs and asks for statuses. An agent does the reverse.
    let is_from_source = is_status == event_type.is_resync_request();
    if is_from_source && *data_type == Form::Bundles.data_type() {
        let right = source_right("pub", &event.source)?;
        return Ok((Route::Sources(event.source.clone()), right));
    }
    let verb = match action {
        Action::CreateRequest => "create",
        Action::UpdateRequest => "update",
        // The answer to the hub's status resync. OCM's server asks for none.
        Action::ResyncResponse if is_status => "update",
        Action::ResyncRequest => "list",
        _ => return Err(denied("unsupported action")),
    };
    let cluster = event.get(CLUSTER_NAME).unwrap_or_default();
    match of_cluster(agents, data_type, cluster, verb, is_status)? {
        (Route::Agents(..), _) if is_from_source => Err(denied("unsupported action")),
        routed => Ok(routed),
    }
}
