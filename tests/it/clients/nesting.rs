//! Tests commands that wait for the claim of an enclosing command.

use crate::supervisor::fixture::Scene;

#[tokio::test]
async fn waiting_for_an_enclosing_claim_is_reported() {
    let scene = Scene::new().await;
    for (claim, object) in
        [("lock a", "locks/a"), ("semaphore a --limit 1", "semaphores/a"), ("elect a", "elections/a")]
    {
        let _nested =
            scene.start(&format!("coracle {claim} -- coracle lock b --shared -- coracle {claim} -- true"));
        scene.has("said", &format!("not reentrant claim={object}")).await;
    }
    assert!(!scene.read("said").contains("claim=locks/b"));
}
