//! Serializes services, their instances and their events.

use coracle_api::{self as api, Ratio};
use coracle_app::calendar::instant;
use coracle_app::request::body_budget::{Packed, Packer};
use coracle_app::resources::service::{InstanceSnapshot, ListEncoder, MatchingInstances, ServiceOverview};
use coracle_app::stream::watch::ServiceProtection;
use coracle_recipes::service::{
    Instance, InstanceCounts, InstanceDescription, Liveness, StoredInstance, changes_settings,
    instance_change,
};
use coracle_store::{Event, Revision, Timestamp};
use serde::Serialize;

use crate::response::reply::Reply;
use crate::response::{frame, json, wire};

const PERMANENT_WARNING: &str = "a permanent instance keeps its status until it is deregistered, even if its process dies; to have it \
    removed automatically, register with ttl=30s and renew it, or use hold=true or a session";

/// Converts a service for a list. It may have neither instances nor settings.
pub fn service(name: &str, service: ServiceOverview) -> api::ServiceInfo {
    let ServiceOverview { counts: InstanceCounts { instances, up, ejected, permanent }, settings } = service;
    let mut body = api::ServiceInfo::default();
    name.clone_into(&mut body.name);
    body.instances = instances;
    body.healthy = up - ejected;
    body.ejected = ejected;
    body.permanent = permanent.filter(|count| *count > 0);
    body.config = settings.as_ref().map(wire::service_config);
    body.strategy = settings.as_ref().and_then(wire::service_strategy);
    body
}

/// [`api::InstanceList`], with items that are built while they are serialized.
#[derive(Serialize)]
struct ServiceInstances<I> {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns_name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<api::ServiceSpec>,
    #[serde(skip_serializing_if = "Option::is_none")]
    strategy: Option<api::DefaultStrategy>,
    healthy: u64,
    degraded: bool,
    items: I,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kept_overrides: Vec<api::InstanceInfo>,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
    revision: u64,
}

/// Encodes the instances of one service as an [`api::InstanceList`].
pub struct InstanceListEncoder {
    pub name: String,
    pub dns_name: Option<String>,
    /// The warning of a list without instances.
    pub hint_if_empty: Option<String>,
}

impl ListEncoder for InstanceListEncoder {
    fn encode(self, found: &MatchingInstances, revision: Revision) -> Packed {
        let hint = self.hint_if_empty.filter(|_| found.items().next().is_none());
        let body = ServiceInstances {
            name: self.name,
            dns_name: self.dns_name,
            config: found.settings.as_ref().map(wire::service_config),
            strategy: found.settings.as_ref().and_then(wire::service_strategy),
            healthy: found.healthy as u64,
            degraded: found.degraded,
            items: json::LazyList(|| found.items().map(|(id, it)| instance(&id, &it))),
            kept_overrides: found
                .kept
                .iter()
                .map(StoredInstance::read)
                .map(|(id, it)| instance(&id, &it))
                .collect(),
            warning: found.has_permanent.then(|| PERMANENT_WARNING.to_owned()).or(hint),
            revision: revision.0,
        };
        let mut out = Packer::with_capacity(256);
        json::to_json(&mut out, &body);
        out.finish()
    }

    fn restamp(&self, list: &Packed, revision: Revision) -> Packed {
        // The revision is the last field.
        let kept = list.bytes.iter().rposition(|byte| *byte == b':').map_or(0, |colon| colon + 1);
        let bytes = [&list.bytes[..kept], format!("{}}}", revision.0).as_bytes()].concat();
        Packed { length: list.length + bytes.len() - list.bytes.len(), bytes: bytes.into() }
    }
}

pub fn instances(revision: Revision, list: Packed) -> Reply<api::InstanceList> {
    Reply::hand_packed(revision, list)
}

pub fn registered(id: &str, it: &InstanceSnapshot, wants_permanent: bool) -> api::InstanceInfo {
    let warns = it.instance.session().is_none() && !wants_permanent;
    let mut body = instance_with_validity(id, it);
    body.warning = warns.then(|| PERMANENT_WARNING.to_owned());
    body
}

pub fn instance_with_validity(id: &str, snapshot: &InstanceSnapshot) -> api::InstanceInfo {
    let mut body = instance(id, &snapshot.instance);
    body.valid_for = snapshot.valid_for;
    body
}

/// Converts an instance, without `valid_for`, which only the leader knows.
pub fn instance(id: &str, instance: &Instance) -> api::InstanceInfo {
    let InstanceDescription { address, port, ports, scheme, version, zone, weight, tags, meta } =
        &instance.description;
    let time = |at: Option<Timestamp>| at.map(instant);
    let text = |text: &str| text.to_owned();

    let mut body = api::InstanceInfo::default();
    body.id = text(id);
    body.generation = instance.generation.0;
    body.address = text(address);
    body.port = Some(*port).filter(|port| *port > 0);
    body.ports = ports.iter().map(|(name, port)| (text(name), *port)).collect();
    body.scheme = wire::optional(scheme);
    body.version = wire::optional(version);
    body.zone = wire::optional(zone);
    body.weight = instance.weight();
    body.own_weight = instance.weight_override.map(|_| *weight);
    body.tags = tags.iter().map(|tag| text(tag)).collect();
    body.meta = meta.iter().map(|(name, value)| (text(name), text(value))).collect();
    body.status = wire::instance_status(instance.status());
    body.own_status = instance.maintenance.as_ref().map(|_| wire::instance_status(instance.own_status()));
    body.load = instance.load.and_then(Ratio::from_thousandths);
    (body.liveness, body.ttl) = match instance.liveness {
        Liveness::Permanent => (api::Liveness::Permanent, None),
        Liveness::Session(_) => (api::Liveness::Session, None),
        Liveness::Ttl(_, ttl) => (api::Liveness::Ttl, Some(wire::span(ttl))),
    };
    body.session = instance.session().map(wire::session);
    body.registered = instant(instance.registered);
    body.up_since = time(instance.up_since);
    body.ejected_until = time(instance.ejected);
    body.lost = time(instance.lost);
    body.leaves = time(instance.remove_at);
    body.note = instance.current_note().map(text);
    body.unverified = instance.unverified;
    body
}

pub fn renewed(InstanceSnapshot { instance, valid_for }: &InstanceSnapshot) -> api::InstanceRenewed {
    api::InstanceRenewed {
        valid_for: *valid_for,
        generation: instance.generation.0,
        status: wire::instance_status(instance.own_status()),
        leaves: instance.remove_at.map(instant),
    }
}

/// Appends an event for a client that watches a whole service. Returns false if the event does not concern that client.
pub fn service_event(out: &mut Vec<u8>, event: &Event, service: &ServiceProtection) -> bool {
    if !changes_settings(event) {
        return instance_event(out, event, |it| service.showed(it), |it| service.shows(it));
    }
    if !frame::any_event(out, event) {
        return false;
    }
    if let Some(settings) = service.settings() {
        add_value(out, &wire::service_config(&settings));
    }
    true
}

/// Appends the event of an instance, if `showed` accepts the instance before it or `shows` accepts it afterwards.
/// Liveness and counts have no events of their own.
pub fn instance_event(
    out: &mut Vec<u8>,
    event: &Event,
    showed: impl Fn(&Instance) -> bool,
    shows: impl Fn(&Instance) -> bool,
) -> bool {
    let Some((id, was, is)) = instance_change(event) else { return false };
    let is = is.filter(shows);
    if (!was.as_ref().is_some_and(showed) && is.is_none()) || !frame::any_event(out, event) {
        return false;
    }
    if let Some(is) = is {
        add_value(out, &instance(&id, &is));
    }
    true
}

/// Adds `value` to the event at the end of `out`. It is not a stored value, so `Coracle-Values` does not apply to it.
fn add_value(out: &mut Vec<u8>, value: &impl Serialize) {
    out.pop();
    json::field(out, "value");
    json::to_json(out, value);
    json::field(out, "content_type");
    json::string(out, "application/json");
    out.push(b'}');
}

/// Converts all settings of a service.
pub fn full_config(settings: &coracle_recipes::service::Settings) -> api::ServiceSpec {
    let mut config = wire::service_config(settings);
    config.strategy = wire::service_strategy(settings);
    config
}
