//! Validates settings with the handlers' own code but without a node, for `coracle apply`.
//!
//! Each function returns the settings as a node would report them for a new object: normalized, and with the defaults.
#![expect(
    clippy::missing_errors_doc,
    reason = "each fails with the message with which a node rejects the settings"
)]

use coracle_api::auth::{RoleSpec, TokenConfig};
use coracle_api::queue::QueueSpec;
use coracle_app::auth::admin::{self, AuthRecord};
use coracle_app::auth::rules;
use coracle_app::error::rejection::rejection_to_error;
use coracle_app::resources::queue::QueueSnapshot;
use coracle_recipes as recipes;
use coracle_store::command::Precondition;

use super::prelude::*;
use super::queues::bounds::{check_range, checked_duration};
use super::{auth, queues, schedules, services, topics, versions};
use crate::request::names;
use crate::response::wire;

/// The limits of a topic's handled messages, unless others are set.
pub const DEFAULT_MAX_AGE: Span = Span::from_millis_saturating(recipes::topic::DEFAULT_MAX_AGE.0);
pub const DEFAULT_MAX_BYTES: u64 = recipes::topic::DEFAULT_MAX_BYTES;

fn detail(error: impl Into<HttpError>) -> String {
    error.into().0.detail.trim_end_matches(" in=body name=body").to_owned()
}

/// The name of a role, user or token.
pub fn auth_name(given: &str) -> Result<String, String> {
    admin::validate_name(given).map(Into::into).map_err(detail)
}

/// The name of an object of a resource type such as `queues`.
pub fn object_name(resource_type: &str, given: &str) -> Result<String, String> {
    let name = names::object_in(None, resource_type, given).map_err(|why| format!("the name {why}"))?;
    if resource_type == recipes::topic::NAME && !recipes::topic::is_topic(&name) {
        return Err("the name must be dot-separated parts, without * and >".to_owned());
    }
    Ok(name)
}

/// Also returns the warnings about the role's rules.
pub fn role(mut wanted: RoleSpec) -> Result<(RoleSpec, Vec<String>), String> {
    let role = auth::role_from_json(&wanted).map_err(detail)?;
    wanted.allow = role.rules.iter().map(rules::text).collect();
    wanted.write_rate.take_if(|rate| *rate == 0);
    let warnings = role.rules.iter().filter_map(rules::warning).collect();
    role.change("".into(), Precondition::None).map_err(detail)?;
    Ok((wanted, warnings))
}

pub fn check_token(wanted: TokenConfig) -> Result<(), String> {
    auth::token_from_json(wanted).map(drop).map_err(detail)
}

pub fn queue(name: &str, wanted: QueueSpec) -> Result<QueueSpec, String> {
    let flow = queues::flow::from_json(wanted.flow()).map_err(detail)?;
    let config = queues::config::from_json(None, name, wanted).map_err(detail)?;
    let mut config = recipes::queue::checked_config(name, config, flow)
        .map_err(|rejection| detail(rejection_to_error(&rejection, Revision(0))))?;
    if let Some(barrier) = &mut config.barrier {
        // Each of these IDs is stored as a key.
        barrier.contains.sort_unstable();
    }
    let statistics = recipes::queue::Statistics::fresh(name, config);
    Ok(queues::body::queue(name, QueueSnapshot { statistics, progress: None, consumers: None }).full_config())
}

pub fn topic(wanted: &api::TopicConfig) -> Result<api::TopicConfig, String> {
    let retention = topics::retention(wanted).map_err(detail)?;
    Ok(topics::body::config(&retention))
}

/// The subject and the name of a subscription.
pub fn subscription_name(subject: &str, name: &str) -> Result<(String, String), String> {
    let normalize = |what: &str, given: &str| {
        names::object_in(None, recipes::topic::NAME, given).map_err(|why| format!("the {what} {why}"))
    };
    let subject = normalize("topic", subject)?;
    if !recipes::topic::is_subject(&subject) {
        return Err(
            "the topic must be dot-separated parts, where * and > are wildcards for whole parts".to_owned()
        );
    }

    let name = normalize("name", name)?;
    if !recipes::topic::is_topic(&name) {
        return Err("the name must be dot-separated parts, without * and >".to_owned());
    }
    Ok((subject, name))
}

/// The result has no `from`, which applies only when the subscription is created.
pub fn subscription(
    subject: &str,
    name: &str,
    mut wanted: api::SubscriptionSpec,
) -> Result<api::SubscriptionSpec, String> {
    if let Some(from) = wanted.from.take() {
        topics::messages::parse_position("from", &from, subject)?;
    }
    let normalize = |setting: &str, resource_type: &str, given: String| {
        names::object_in(None, resource_type, &given).map_err(|why| format!("{setting}: {why}"))
    };
    wanted.dead_letter =
        wanted.dead_letter.map(|it| normalize("dead_letter", recipes::topic::NAME, it)).transpose()?;
    let forward_to = wanted.forward_to.take().filter(|queue| !queue.is_empty());
    wanted.forward_to = forward_to.map(|it| normalize("forward_to", recipes::queue::NAME, it)).transpose()?;

    let change = topics::subscriptions::settings_change(wanted).map_err(detail)?;
    let settings = change.apply_to(recipes::topic::Settings::default());
    let name = recipes::topic::SubscriptionName { subject: subject.into(), name: name.into() };

    let mut config = api::SubscriptionSpec::default();
    config.mode = Some(topics::body::subscription_mode(settings.mode));
    config.filter = settings.filter.map(Into::into);
    config.visibility = Some(wire::span(settings.visibility));
    config.max_deliveries = Some(settings.max_deliveries);
    config.dead_letter =
        Some(settings.dead_letter.map_or_else(|| recipes::topic::dead_letter(&name), Into::into));
    config.forward_to = settings.forward_to.map(Into::into);
    Ok(config)
}

/// Returns the warning with which a server accepts a subscription, if some of its settings have no effect.
#[must_use]
pub fn subscription_warning(wanted: api::SubscriptionSpec) -> Option<String> {
    let change = topics::subscriptions::settings_change(wanted).ok()?;
    topics::subscriptions::unused_settings_warning(&change.apply_to(recipes::topic::Settings::default()))
}

/// A timing that the `stored` schedule has stays valid, whatever its next times are.
pub fn schedule(
    name: &str,
    wanted: api::ScheduleConfig,
    stored: Option<&api::ScheduleConfig>,
) -> Result<api::ScheduleConfig, String> {
    let definition = schedules::config::from_json(None, name, wanted).map_err(detail)?;
    let config = schedules::config::to_json(definition.clone());
    let timing = |it: &api::ScheduleConfig| (it.cron.clone(), it.zone.clone(), it.every, it.at, it.jitter);
    if stored.map(timing) != Some(timing(&config)) {
        coracle_app::resources::schedule::check_timing(&definition).map_err(detail)?;
    }
    Ok(config)
}

/// Whether a valid schedule has only one time, which is too long ago to fire.
#[must_use]
pub fn is_past_schedule(name: &str, wanted: api::ScheduleConfig) -> bool {
    wanted.at.is_some()
        && schedules::config::from_json(None, name, wanted)
            .is_ok_and(|definition| coracle_app::resources::schedule::check_timing(&definition).is_err())
}

pub fn service(wanted: &api::ServiceSpec) -> Result<api::ServiceSpec, String> {
    Ok(services::body::full_config(&services::parse::settings(wanted).map_err(detail)?))
}

/// The parameters of a versioned prefix.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Versioning {
    pub keep: u64,
    pub keep_deleted: Span,
}

impl Default for Versioning {
    fn default() -> Self {
        Self { keep: versions::KEEP_DEFAULT, keep_deleted: wire::span(versions::KEEP_DELETED_DEFAULT) }
    }
}

pub fn check_versioning(prefix: &str, wanted: Versioning) -> Result<(), String> {
    if prefix.len() > limits::KEY_BYTES {
        return Err("the prefix is longer than the maximum key length".to_owned());
    }
    checked_duration("keep_deleted", Some(wanted.keep_deleted), limits::KEEP_DELETED_MS).map_err(detail)?;
    check_range("keep", Some(wanted.keep), 1, limits::KEY_VERSIONS).map_err(detail)
}
