//! Parses and validates instance registrations, service settings and instance filters.

use coracle_api::Ratio;
use coracle_recipes::service::{
    Filter, InstanceDescription, MAX_DURATION_MS, MAX_NOTE_BYTES, SCALE, Settings, Status,
};

use crate::handlers::prelude::*;
use crate::response::problem::too_large;
use crate::response::wire::DEFAULT_STRATEGIES;

/// The default weight of an instance.
const WEIGHT: u16 = 100;
/// The maximum length of a scheme, in bytes.
const SCHEME_BYTES: usize = 64;

/// Validates a registration and converts it to the stored description.
pub fn description(registration: api::InstanceSpec) -> HandlerResult<InstanceDescription> {
    let api::InstanceSpec { address, port, ports, scheme, version, zone, weight, tags, meta, .. } =
        registration;
    super::address::check(&address).map_err(|why| bad_body(format!("address: {why}")))?;
    if port == Some(0) || ports.values().any(|port| *port == 0) {
        return Err(bad_body("port: must be 1 to 65535"));
    }

    let weight = weight.unwrap_or(WEIGHT);
    if weight > SCALE {
        return Err(bad_body(format!("weight: must be an integer min=0 max={SCALE}")));
    }

    let scheme = scheme.unwrap_or_default();
    let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.');
    if scheme.len() > SCHEME_BYTES || !scheme.chars().all(plain) {
        return Err(bad_body(format!(
            "scheme: must be at most {SCHEME_BYTES} bytes of letters, digits, +, - and ."
        )));
    }

    let mut texts: Vec<(&str, &String)> = Vec::new();
    texts.extend(version.iter().map(|text| ("version", text)));
    texts.extend(zone.iter().map(|text| ("zone", text)));
    texts.extend(tags.iter().map(|text| ("tags", text)));
    texts.extend(ports.keys().map(|text| ("ports", text)));
    texts.extend(meta.keys().map(|text| ("meta", text)));
    for (name, text) in texts {
        check_name(text).map_err(|detail| bad_body(format!("{name}: {detail}")))?;
    }

    let size = tags.iter().map(|tag| tag.len() + 1).sum::<usize>()
        + ports.keys().map(|name| name.len() + 3).sum::<usize>()
        + meta.iter().map(|(name, value)| name.len() + value.len() + 2).sum::<usize>();
    if size > limits::META_BYTES {
        return Err(too_large("metadata_bytes", limits::META_BYTES as u64, Some(size as u64)));
    }

    let text = |text: Option<String>| text.unwrap_or_default().into();
    Ok(InstanceDescription {
        address: address.into(),
        port: port.unwrap_or(0),
        ports: ports.into_iter().map(|(name, port)| (name.into(), port)).collect(),
        scheme: scheme.into(),
        version: text(version),
        zone: text(zone),
        weight,
        tags: tags.into_iter().map(Into::into).collect(),
        meta: meta.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
    })
}

/// Returns the status with which an instance registers.
pub fn initial_status(registration: &api::InstanceSpec) -> HandlerResult<Status> {
    let is_unverified = registration.unverified == Some(true);
    match registration.status.map(status) {
        Some(status) if is_unverified && status.is_up() => {
            Err(bad_body("unverified: cannot be combined with the status passing or warning"))
        }
        Some(status) => Ok(status),
        None if is_unverified => Ok(Status::Starting),
        None => Ok(Status::Passing),
    }
}

/// Validates the note of a registration or renewal. An empty note is the same as none.
pub fn note(note: Option<&str>, invalid: fn(&'static str) -> HttpError) -> HandlerResult<Option<Box<str>>> {
    const _: () = assert!(MAX_NOTE_BYTES == api::INSTANCE_NOTE_BYTES);
    let Some(note) = note.filter(|note| !note.is_empty()) else { return Ok(None) };
    if note.len() > MAX_NOTE_BYTES {
        return Err(too_large("instance_note_bytes", MAX_NOTE_BYTES as u64, Some(note.len() as u64)));
    }
    if note.chars().any(char::is_control) {
        return Err(invalid("must not contain control characters"));
    }
    Ok(Some(note.into()))
}

/// Validates a service's settings. Omitted ones get their defaults.
pub fn settings(config: &api::ServiceSpec) -> HandlerResult<Settings> {
    let default = Settings::default();
    let most = Span::from_millis_saturating(MAX_DURATION_MS);
    let span = |name: &str, given: Option<Span>, default: Millis| match given {
        Some(span) if span > most => Err(bad_body(format!("{name}: out of range max={most} actual={span}"))),
        Some(span) => Ok(Millis(span.as_millis())),
        None => Ok(default),
    };
    if config.eject_errors.is_some_and(|errors| errors > SCALE) {
        return Err(bad_body(format!("eject_errors: must be an integer min=0 max={SCALE}")));
    }
    Ok(Settings {
        protect: config.protect.map_or(default.protect, api::Ratio::thousandths),
        deregister_after: span("deregister_after", config.deregister_after, default.deregister_after)?,
        slow_start: span("slow_start", config.slow_start, default.slow_start)?,
        eject_errors: config.eject_errors.unwrap_or(default.eject_errors),
        eject_for: span("eject_for", config.eject_for, default.eject_for)?,
        strategy: DEFAULT_STRATEGIES.iter().find(|(it, _)| Some(*it) == config.strategy).map(|(_, it)| *it),
    })
}

words!(Status {
    "starting" => Starting, "passing" => Passing, "warning" => Warning,
    "critical" => Critical, "draining" => Draining, "maintenance" => Maintenance,
});

pub const ZONE: Param = param().description("Include only instances in this zone.");

params! {
    /// `zone` is apart from these, because a pick treats it as a preference.
    struct InstanceFilter {
        /// Include only instances with this tag. If repeated, they must have all of the tags.
        tag: Vec<String>,
        /// Include only instances whose `meta` has this value for `owner`. Any other `meta.NAME` works the same way.
        meta: Option<MetaFilter> = param().named("meta.owner"),
        /// Include only instances with this version.
        version: Option<Box<str>>,
        /// Include only instances with this status.
        status: Option<Status>,
        /// Include only instances that are passing or warning, and not ejected. If too few are healthy, the
        /// response is `degraded` and includes others. Send no traffic to an instance with weight 0.
        healthy: bool,
    }
}

impl InstanceFilter {
    pub fn in_zone(self, zone: Option<Box<str>>) -> Filter {
        let Self { tag, meta, version, status, healthy } = self;
        let meta =
            meta.into_iter().flat_map(|it| it.0).map(|(name, value)| (name.into(), value.into())).collect();
        Filter { tags: tag.into_iter().map(Into::into).collect(), meta, zone, version, status, healthy }
    }
}

/// All parameters of the form `meta.NAME`.
pub struct MetaFilter(Vec<(String, String)>);

impl QueryField for MetaFilter {
    fn parse(_: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        Ok(Some(Self(input.query.with_prefix("meta.")?)))
    }
}

impl QueryField for Ratio {
    fn parse(param: &Param, input: &mut Input<'_>) -> Parsed<Self> {
        let ratio = input.query.text(param.name)?.map(|text| text.parse()).transpose();
        ratio.map_err(|error: api::InvalidRatio| bad_query(param.name, error.to_string()))
    }
}

pub fn status(status: api::Status) -> Status {
    match status {
        api::Status::Starting => Status::Starting,
        api::Status::Passing => Status::Passing,
        api::Status::Warning => Status::Warning,
        api::Status::Critical => Status::Critical,
        api::Status::Draining => Status::Draining,
        api::Status::Maintenance => Status::Maintenance,
    }
}
