//! Tests that concurrent changes of several roles have the result of one order or the other.

use serde_json::json;

use super::start_with_auth;

#[tokio::test]
async fn an_object_that_a_request_leaves_unchanged_is_still_its_precondition() {
    let (server, admin) = start_with_auth().await;
    let roles = |x: &[&str], y: &[&str]| json!({"roles": {"x": {"allow": x}, "y": {"allow": y}}}).to_string();
    let only_x = roles(&["read kv/x"], &[]);
    let only_y = roles(&[], &["read kv/y"]);

    for round in 0..20 {
        admin.expect_ok("POST /v1/auth/txn", &roles(&[], &[])).await;
        tokio::join!(
            admin.expect_ok("POST /v1/auth/txn", &only_x),
            admin.expect_ok("POST /v1/auth/txn", &only_y)
        );

        let x = admin.expect_ok("GET /v1/auth/roles/x", "").await;
        let y = admin.expect_ok("GET /v1/auth/roles/y", "").await;
        assert_ne!(x["allow"] == json!([]), y["allow"] == json!([]), "round {round}");
    }
    server.stop().await;
}
