//! Explains why instance filters match nothing.
//!
//! A label may contain any character, so `tag=a,b` is a valid filter. It gets a hint only if no instance matches it.
//! Hints are also sent as headers, and therefore never quote the request.

use coracle_recipes::service::{Filter, PickResult, Status};

const EXACT: &str = "no instance matches all of the filters; values are compared exactly, including case";

/// Returns the hint for an empty result, or `None` if the filter selects by health only.
pub fn for_empty(filter: &Filter) -> Option<String> {
    mistake(filter).or_else(|| labels(filter).next().map(|_| EXACT.to_owned()))
}

/// Returns the hint for an empty result, if the filter contradicts itself or seems to use a query language.
pub fn mistake(filter: &Filter) -> Option<String> {
    let has_contradiction = filter.healthy && filter.status.is_some_and(|status| !status.is_up());
    if has_contradiction {
        return Some("no instance matches: only the statuses passing and warning are healthy".to_owned());
    }
    if filter.meta.keys().any(|name| name.ends_with(['!', '<', '>', '~'])) {
        return Some("no instance matches: meta can only be compared for equality".to_owned());
    }

    labels(filter)
        .find_map(|(name, value)| Some(format!("no instance matches: {}", syntax_advice(name, value)?)))
}

/// Returns the hint for a pick that has found no instance.
pub fn for_failed_pick(filter: &Filter) -> Option<String> {
    if matches!(filter.status, Some(Status::Draining | Status::Maintenance)) {
        return Some("an instance that is draining or in maintenance is never picked".to_owned());
    }
    let healthy = Filter { healthy: true, ..filter.clone() };
    mistake(&healthy)
        .or_else(|| labels(filter).next().map(|_| "filters are compared exactly, including case".into()))
}

/// Returns the warning for a pick on which a mistaken `zone` or `exclude` has had no effect.
pub fn for_pick(picked: &PickResult, zone: Option<&str>, exclude: &[String]) -> Option<String> {
    let mut listed = exclude.iter().filter(|ids| ids.contains(',')).flat_map(|ids| ids.split(','));
    if listed.any(|id| picked.candidates.iter().any(|it| *it.id == *id.trim())) {
        return Some("exclude takes one ID, not a list; repeat it to exclude several instances".to_owned());
    }

    let zone = zone?;
    let advice = syntax_advice("zone", zone)?;
    let is_found = picked.candidates.iter().any(|it| *it.instance.description.zone == *zone);
    (!is_found).then(|| format!("the pick is from another zone: {advice}"))
}

/// The free-form values of a filter, each with the name of its parameter.
fn labels(filter: &Filter) -> impl Iterator<Item = (&'static str, &str)> {
    let tags = filter.tags.iter().map(|tag| ("tag", &**tag));
    let meta = filter.meta.values().map(|value| ("meta", &**value));
    let version = filter.version.as_deref().map(|version| ("version", version));
    let zone = filter.zone.as_deref().map(|zone| ("zone", zone));
    tags.chain(meta).chain(version).chain(zone)
}

fn syntax_advice(name: &str, value: &str) -> Option<String> {
    let is_list = value.contains([',', ';', '|', '&', ' ']);
    let is_wildcard = value.contains(['*', '?']) || value.rsplit_once('.').is_some_and(|(_, end)| end == "x");

    let advice = if value.is_empty() {
        "is empty; omit it to accept any value"
    } else if value.starts_with(['!', '-']) || value.starts_with("not ") || value.contains("!=") {
        "cannot be negated; give the wanted instances a value of their own, and select that"
    } else if is_wildcard || value.starts_with(['<', '>', '=', '^', '~']) {
        "is compared exactly, without wildcards or ranges"
    } else if value.starts_with(['"', '\'']) || value.trim() != value {
        "is compared exactly, including quotes and spaces"
    } else if is_list && name == "tag" {
        "takes one value, not a list; repeat it to require several tags"
    } else if is_list {
        "takes one value, not a list"
    } else {
        return None;
    };
    Some(format!("{name} {advice}"))
}
