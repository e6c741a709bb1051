//! The requests of the parties of a double barrier. They have no sessions, so they outlast a restore.

use std::time::Duration;

use coracle_api::ErrorCode;
use coracle_app::claim::WaitOptions;
use coracle_app::resources::barrier::{self as app, BarrierClaim, BarrierLeft};
use coracle_app::{ApiError, App, Caller};
use coracle_store::Attach;

use crate::client::awaited;
use crate::matrix::scene::Scene;
use crate::matrix::subjects::BARRIER;

const WAIT: Duration = Duration::from_millis(100);

/// Arrives, and keeps the position if the other party has not.
pub async fn enter(scene: &Scene, party: &'static str) {
    let request = async move |app: App, caller| {
        let claim = BarrierClaim::new(BARRIER.into(), Some(party.into()), Attach::None, true, None)?;
        let options =
            WaitOptions { attach: Attach::None, private: None, wait: Some(WAIT.into()), keep: true };
        awaited(app.claim(caller, options, claim).await?).await.map(drop)
    };
    scene.request(format!("{party} enters"), request).await;
}

pub async fn leave_failed(scene: &Scene, party: &'static str) {
    let request = async move |app, caller| leave(&app, caller, party, true).await;
    let left = scene.request(format!("{party} fails"), request).await;
    if left.is_some_and(|left| left.generation.is_some()) {
        scene.ledger().record_failed_party();
    }
}

pub async fn leave_strictly(scene: &Scene, party: &'static str) {
    let request = async move |app, caller| match leave(&app, caller, party, false).await {
        Err(error) if error.code == ErrorCode::BarrierBroken => Ok(false),
        left => Ok(left?.all_left),
    };
    if scene.request(format!("{party} leaves strictly"), request).await == Some(true) {
        scene.ledger().record_strict_leave();
    }
}

async fn leave(app: &App, caller: Caller, party: &str, has_failed: bool) -> Result<BarrierLeft, ApiError> {
    let party = app::leave_claim(BARRIER.into(), Some(party.into()), None, None, has_failed)?;
    Ok(awaited(app::leave(app, caller, party, WAIT.into(), None).await?).await?.outcome)
}
