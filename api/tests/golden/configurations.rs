//! Tests configurations as parts of responses, where they are complete and may have unknown fields.

use coracle_api::queue::{QueueInfo, QueueSpec};
use coracle_api::{
    DefaultStrategy, InstanceList, Lock, LockConfig, Schedule, ScheduleConfig, ServiceInfo, ServiceSpec, auth,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::rejected;

fn response<T: DeserializeOwned>(base: impl Serialize, fields: &Value) -> T {
    let mut json = serde_json::to_value(base).unwrap();
    json.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::from_str(&json.to_string()).unwrap()
}

#[test]
fn unknown_settings_are_skipped_in_responses() {
    let barrier = json!({"new": [1], "size": 2, "finalizer": {"new": {}, "value": {"new": 1}}});
    let queue = json!({"config": {"new": 1, "retry": null, "barrier": barrier}});
    let config = response::<QueueInfo>(QueueInfo::default(), &queue).config;
    let barrier = serde_json::to_value(config.barrier).unwrap();
    assert_eq!((&barrier["size"], &barrier["finalizer"]["value"]), (&json!(2), &json!({"new": 1})));

    let schedule = json!({"config": {"new": 1, "message": {"new": 1, "value": "x"}}});
    assert!(response::<Schedule>(Schedule::default(), &schedule).config.message.is_some());
    let role = json!({"limits": {"new": 1, "rate": 5}});
    assert_eq!(response::<auth::RoleInfo>(auth::RoleInfo::default(), &role).limits.rate, Some(5));
    let any = json!({"config": {"new": 1}});
    assert!(response::<ServiceInfo>(ServiceInfo::default(), &any).config.is_some());
    assert!(response::<InstanceList>(InstanceList::default(), &any).config.is_some());
    assert!(response::<Lock>(json!({"name": "a", "holders": [], "waiters": []}), &any).config.is_some());
}

#[test]
fn unknown_settings_are_rejected_in_requests() {
    rejected::<QueueSpec>(r#"{"barrier":{"finalizer":{"new":1}}}"#, "unknown field `new`");
    rejected::<ScheduleConfig>(r#"{"new":1}"#, "unknown field `new`");
    rejected::<ServiceSpec>(r#"{"new":1}"#, "unknown field `new`");
    rejected::<LockConfig>(r#"{"new":1}"#, "unknown field `new`");
    rejected::<auth::RoleSpec>(r#"{"limits":{"new":1}}"#, "unknown field `new`");
}

#[test]
fn a_configuration_has_the_settings_beside_it() {
    let service = json!({"config": {"new": 1}, "strategy": "random"});
    for config in [
        response::<ServiceInfo>(ServiceInfo::default(), &service).config,
        response::<InstanceList>(InstanceList::default(), &service).config,
    ] {
        assert_eq!(config.unwrap().strategy, Some(DefaultStrategy::Random));
    }
    let flow = json!({
        "order": "fair", "group_concurrency": 0, "max_in_flight": 2, "rate": "100/1m", "burst": 3, "dedup": "while_waiting"
    });
    assert_eq!(json!(response::<QueueInfo>(QueueInfo::default(), &flow).full_config().flow()), flow);
}
