//! Parses and validates instance registrations, service settings and instance filters.

use coracle_api::{self as api, Ratio, Span};
use coracle_recipes::service::{
    Filter, InstanceDescription, MAX_DURATION_MS, MAX_NOTE_BYTES, SCALE, Settings, Status,
};
use coracle_store::{Millis, limits};

use crate::request::call::{HttpCall, check_name};
use crate::response::problem::{HandlerResult, HttpError, bad_body, bad_query, too_large};
use crate::response::wire::DEFAULT_STRATEGIES;

/// The default weight of an instance.
const WEIGHT: u16 = 100;
/// The maximum length of a scheme, in bytes.
const SCHEME_BYTES: usize = 64;

/// Validates a registration and converts it to the stored description.
pub fn description(registration: api::RegistrationV2) -> HandlerResult<InstanceDescription> {
    let api::RegistrationV2 { address, port, ports, scheme, version, zone, weight, tags, meta, .. } =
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
pub fn initial_status(registration: &api::RegistrationV2) -> HandlerResult<Status> {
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

pub fn settings(config: &api::ServiceConfigV2, default: &Settings) -> HandlerResult<Settings> {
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

/// Parses `tag` (repeatable), `meta.NAME`, `version`, `status` and `healthy`. `zone` is parsed only if `with_zone` is
/// set, because a pick treats it as a preference instead.
pub fn filter(call: &mut HttpCall, with_zone: bool) -> HandlerResult<Filter> {
    let boxed = |text: Option<String>| text.map(Into::into);
    let words = api::Status::WORDS.map(|(word, it)| (word, status(it)));
    Ok(Filter {
        tags: call.query.texts("tag")?.into_iter().map(Into::into).collect(),
        meta: call
            .query
            .with_prefix("meta.")?
            .into_iter()
            .map(|(name, value)| (name.into(), value.into()))
            .collect(),
        zone: if with_zone { boxed(call.query.text("zone")?) } else { None },
        version: boxed(call.query.text("version")?),
        status: call.query.one_of("status", &words)?,
        healthy: call.query.flag("healthy")?.unwrap_or(false),
    })
}

/// Parses a ratio from 0 to 1, and returns it in thousandths.
pub fn ratio(call: &mut HttpCall, name: &'static str) -> HandlerResult<Option<u16>> {
    let Some(text) = call.query.text(name)? else { return Ok(None) };
    let ratio: Ratio = text.parse().map_err(|error: api::InvalidRatio| bad_query(name, error.to_string()))?;
    Ok(Some(ratio.thousandths()))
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
