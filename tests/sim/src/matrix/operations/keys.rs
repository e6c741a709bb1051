//! Writes keys with deadlines. A response shows the write's log time, because the new deadline is relative to it.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::resources::kv;
use coracle_store::command::{Precondition, Put};
use coracle_store::{Attach, ContentType, Deadline, Key, Millis, ResourceType, Timestamp};
use futures::future::join_all;
use tokio::time::sleep;

use crate::matrix::ledger::KeyWrite;
use crate::matrix::scene::Scene;
use crate::trace;
use crate::world::START_TIME;

/// With several deadlines, some fall well before the leader's next timer check.
const KEYS: u8 = 6;
const LIFETIME: Millis = Millis(2000);

pub async fn put_all(scene: &Scene) {
    for key in 0..KEYS {
        write(scene, key, false).await;
    }
}

pub async fn renew_all(scene: &Scene) {
    for key in 0..KEYS {
        write(scene, key, true).await;
        sleep(Duration::from_millis(13)).await;
    }
}

/// Renews each key just after its deadline, when it has probably not been deleted yet.
pub async fn renew_overdue(scene: &Scene) {
    let renew = async |key| {
        let deadline = scene.ledger().deadline_of(key).unwrap_or(START_TIME);
        sleep(Duration::from_millis(deadline.since(START_TIME).0 + 2).saturating_sub(trace::now())).await;
        write(scene, key, true).await;
    };
    join_all((0..KEYS).map(renew)).await;
}

/// Half of the keys are renewed with `keep_value`, and the others with a precondition.
async fn write(scene: &Scene, key: u8, needs_key: bool) {
    let keeps_value = needs_key && key.is_multiple_of(2);
    let put = Put {
        key: Key::new(ResourceType::KV, format!("tokens/{key}").as_bytes()),
        value: Vec::new().into(),
        content_type: ContentType::Binary,
        attach: Attach::None,
        precondition: if needs_key && !keeps_value { Precondition::Present } else { Precondition::None },
        return_previous: false,
        deadline: Some(Deadline::After(LIFETIME)),
        keeps_value: keeps_value.then_some(true),
    };
    let request = async move |app, caller| match kv::put(&app, caller, put.clone()).await {
        Ok(done) => Ok(done.outcome.deadline.map(|deadline| (done.revision, deadline))),
        Err(error) if matches!(error.code, ErrorCode::KeyNotFound | ErrorCode::RevisionMismatch) => Ok(None),
        Err(error) => Err(error),
    };

    if let Some((revision, deadline)) = scene.request(format!("write key {key}"), request).await.flatten() {
        let at = Timestamp(deadline.0 - LIFETIME.0);
        scene.ledger().record_write(key, revision, KeyWrite { at, deadline, needs_key });
    }
}
