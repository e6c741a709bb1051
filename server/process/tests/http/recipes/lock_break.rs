//! Tests that a break can be limited to the holders that the operator has seen.

use crate::support::server::start;

#[tokio::test]
async fn max_token_protects_a_reader_that_joined_later() {
    let running = start(|_| {}).await;
    let acquire = async || {
        let granted = running.expect(200, "POST", "/v1/locks/data/acquire?ttl=1h&mode=shared", "").await;
        granted.json()["token"].as_u64().unwrap()
    };
    let (seen, later) = (acquire().await, acquire().await);
    let before = running.state();
    let rejected = running.expect(412, "DELETE", &format!("/v1/locks/data?max_token={seen}"), "").await;
    assert_eq!((rejected.code().as_str(), running.state()), ("fence_stale", before));
    let broken = running.expect(200, "DELETE", &format!("/v1/locks/data?max_token={later}"), "").await;
    assert_eq!(broken.json()["broken"].as_array().unwrap().len(), 2);
}
