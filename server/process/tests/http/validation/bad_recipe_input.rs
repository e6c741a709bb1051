//! Invalid requests for barriers, latches, counters, groups and fences, and valid ones at their limits.
//!
//! As in `bad_input.rs`, the tables hold only what `hostile.rs` cannot derive from the OpenAPI document.

use crate::support::rejections::{all_are_rejected, bad};
use crate::support::server::{TestServer, start};

/// A node with one object of each type.
async fn populated() -> TestServer {
    let server = start(|_| {}).await;
    server.expect(201, "PUT", "/v1/barriers/step", r#"{"parties":3}"#).await;
    server.expect(202, "POST", "/v1/barriers/step/enter?id=a&keep=true", "").await;
    server.expect(200, "POST", "/v1/barriers/gate/open", "").await;
    server.expect(201, "PUT", "/v1/latches/l", r#"{"members":["a","b"]}"#).await;
    server.expect(200, "PUT", "/v1/counters/c", "5").await;
    server.expect(201, "PUT", "/v1/groups/g/members/m?ttl=1h", "x").await;
    server.expect(200, "POST", "/v1/fences/f/check?token=9", "").await;
    server
}

/// A request body that declares `count` members.
fn members(count: usize) -> String {
    let names: Vec<String> = (0..count).map(|n| format!("\"m{n}\"")).collect();
    format!("{{\"members\":[{}]}}", names.join(","))
}

#[tokio::test]
async fn invalid_counter_and_fence_requests_are_rejected() {
    let server = populated().await;
    let table = vec![
        bad("PUT", "/v1/counters/c", "", 400, "invalid_argument"),
        bad("PUT", "/v1/counters/c", "five", 400, "invalid_argument"),
        bad("PUT", "/v1/counters/c", "1.0", 400, "invalid_argument"),
        bad("PUT", "/v1/counters/c", "+1", 400, "invalid_argument"),
        bad("PUT", "/v1/counters/c", "9007199254740992", 400, "invalid_argument"),
        bad("PUT", "/v1/counters/c", "-9007199254740992", 400, "invalid_argument"),
        bad("PUT", "/v1/counters/c", vec![0xFF], 400, "invalid_argument"),
        bad("PUT", "/v1/counters/c?if_match=1&if_none_match=*", "1", 400, "invalid_argument"),
        bad("PUT", "/v1/counters/c?if_match=999", "1", 412, "revision_mismatch"),
        bad("PUT", "/v1/counters/c?if_none_match=*", "1", 412, "revision_mismatch"),
        bad("PUT", "/v1/counters/c?ttl=5s", "1", 400, "unknown_parameter"),
        bad("DELETE", "/v1/counters/c?if_match=999", "", 412, "revision_mismatch"),
        bad("DELETE", "/v1/counters/nobody?if_match=*", "", 412, "revision_mismatch"),
        bad("POST", "/v1/counters/c/add?delta=9007199254740991", "", 409, "out_of_range"),
        bad("POST", "/v1/counters/c/add?max=5", "", 409, "out_of_range"),
        bad("POST", "/v1/counters/c/add?delta=-6&min=0", "", 409, "out_of_range"),
        bad("POST", "/v1/counters/c/add?min=9&max=1", "", 409, "out_of_range"),
        bad("POST", "/v1/counters/c/subtract", "", 404, "route_not_found"),
        bad("POST", "/v1/counters/c", "1", 405, "method_not_allowed"),
        bad("GET", "/v1/counters?cursor=nonsense", "", 400, "invalid_argument"),
        bad("POST", "/v1/fences/f/check?token=8", "", 412, "fence_stale"),
        bad("POST", "/v1/fences/f/check", "", 400, "invalid_argument"),
        bad("POST", "/v1/fences/f", "", 405, "method_not_allowed"),
        bad("GET", "/v1/fences/f?token=9", "", 400, "unknown_parameter"),
    ];
    all_are_rejected(&server, table).await;
    for number in ["9007199254740991", "-9007199254740991", " 7\n"] {
        server.expect(200, "PUT", "/v1/counters/c", number).await;
    }
    server.expect(200, "POST", "/v1/fences/f/check?token=9007199254740991", "").await;
    let long = "n".repeat(512);
    server.expect(200, "POST", &format!("/v1/counters/{long}/add"), "").await;
    server.expect(200, "POST", &format!("/v1/fences/{long}/check?token=1"), "").await;
}

#[tokio::test]
async fn invalid_barrier_requests_are_rejected() {
    let server = populated().await;
    let none = "7000000000000001";
    let mut table = Vec::new();
    for body in [
        "",
        "{}",
        "{\"parties\":0}",
        "{\"parties\":10001}",
        "{\"parties\":-1}",
        "{\"parties\":1.5}",
        "{\"parties\":\"3\"}",
        "{\"parties\":3,\"colour\":1}",
        "{\"kind\":\"turnstile\",\"parties\":3}",
        "{\"kind\":\"gate\",\"parties\":3}",
        "{\"kind\":\"gate\",\"members\":[\"a\"]}",
        "{\"kind\":\"cyclic\",\"parties\":3,\"exact\":false}",
        "{\"kind\":\"double\",\"parties\":3,\"timeout\":\"1m\"}",
        "{\"parties\":3,\"timeout\":\"0\"}",
        "{\"parties\":3,\"timeout\":\"25h\"}",
        "{\"parties\":3,\"members\":[\"a\"]}",
        "{\"members\":[\"a\",\"a\"]}",
        "{\"members\":[\"\"]}",
        "{\"members\":[\"\\u0000\"]}",
    ] {
        table.push(bad("PUT", "/v1/barriers/new", body, 400, "invalid_argument"));
    }
    table.push(bad("PUT", "/v1/barriers/new", members(1_001), 400, "invalid_argument"));
    table.push(bad("PUT", "/v1/barriers/step", "{\"parties\":4}", 409, "already_exists"));
    table.extend([
        bad("POST", "/v1/barriers/step/enter", "", 400, "invalid_argument"),
        bad("POST", "/v1/barriers/step/enter?id=b", "", 409, "barrier_waiting"),
        bad("POST", "/v1/barriers/step/enter?id=a", "", 409, "barrier_waiting"),
        bad("POST", format!("/v1/barriers/step/enter?id=b&session={none}"), "", 410, "session_expired"),
        bad("POST", "/v1/barriers/step/enter?id=b&ttl=1ms", "", 400, "invalid_argument"),
        bad("POST", format!("/v1/barriers/step/enter?session={none}&ttl=5s"), "", 400, "invalid_argument"),
        bad("POST", "/v1/barriers/step/enter?id=b&hold=true&keep=true", "", 400, "invalid_argument"),
        bad("POST", "/v1/barriers/step/enter?id=b&on_disconnect=expire", "", 400, "unknown_parameter"),
        bad("POST", "/v1/barriers/step/enter?id=b&wait=11m", "", 400, "invalid_argument"),
        bad("POST", "/v1/barriers/step/enter?id=b&parties=1", "", 400, "unknown_parameter"),
        bad("POST", "/v1/barriers/step/enter?id=b&generation=99999", "", 400, "invalid_argument"),
        bad("POST", "/v1/barriers/gate/enter?id=b", "", 409, "already_exists"),
        bad("POST", "/v1/barriers/nobody/enter?id=b", "", 404, "barrier_not_found"),
        bad("POST", "/v1/barriers/step/leave", "", 400, "invalid_argument"),
        bad("POST", "/v1/barriers/step/leave?id=b", "", 409, "not_holder"),
        bad("POST", format!("/v1/barriers/step/leave?id=a&session={none}"), "", 409, "not_holder"),
        bad("POST", "/v1/barriers/nobody/leave?id=a", "", 404, "barrier_not_found"),
        bad("POST", "/v1/barriers/gate/leave?id=a", "", 409, "already_exists"),
        bad("POST", "/v1/barriers/step/open", "", 409, "already_exists"),
        bad("POST", "/v1/barriers/step/await", "", 409, "already_exists"),
        bad("POST", "/v1/barriers/nobody/await", "", 404, "barrier_not_found"),
        bad("DELETE", "/v1/barriers/nobody", "", 404, "barrier_not_found"),
        bad("PUT", "/v1/barriers/", "", 404, "route_not_found"),
        bad("GET", "/v1/barriers/nobody", "", 404, "barrier_not_found"),
    ]);
    all_are_rejected(&server, table).await;
    server.expect(201, "PUT", "/v1/barriers/large", "{\"parties\":10000,\"timeout\":\"24h\"}").await;
    server.expect(201, "PUT", "/v1/barriers/named", members(1_000)).await;
    let id = "i".repeat(512);
    server.expect(202, "POST", &format!("/v1/barriers/large/enter?id={id}&keep=true"), "").await;
}

#[tokio::test]
async fn invalid_latch_requests_are_rejected() {
    let server = populated().await;
    let mut table = vec![
        bad("PUT", "/v1/latches/l", "{\"count\":2}", 409, "already_exists"),
        bad("POST", "/v1/latches/l/count_down", "", 400, "invalid_argument"),
        bad("POST", "/v1/latches/l/count_down?id=stranger", "", 404, "member_not_found"),
        bad("POST", "/v1/latches/nobody/count_down?id=a", "", 404, "latch_not_found"),
        bad("POST", "/v1/latches/l/await", "", 409, "latch_closed"),
        bad("POST", "/v1/latches/l/await?session=x", "", 400, "unknown_parameter"),
        bad("POST", "/v1/latches/nobody/await", "", 404, "latch_not_found"),
        bad("DELETE", "/v1/latches/nobody", "", 404, "latch_not_found"),
    ];
    for body in
        ["", "{}", "[1]", "{\"count\":0}", "{\"count\":10001}", "{\"count\":-1}", "{\"count\":3,\"x\":1}"]
    {
        table.push(bad("PUT", "/v1/latches/new", body, 400, "invalid_argument"));
    }
    table.push(bad("PUT", "/v1/latches/new", members(1_001), 400, "invalid_argument"));
    all_are_rejected(&server, table).await;
    server.expect(201, "PUT", "/v1/latches/large", "{\"count\":10000}").await;
    let id = "i".repeat(512);
    server.expect(200, "POST", &format!("/v1/latches/large/count_down?id={id}"), "").await;
}

#[tokio::test]
async fn invalid_group_requests_are_rejected() {
    let server = populated().await;
    let none = "7000000000000001";
    let member = "/v1/groups/g/members/m";
    let table = vec![
        bad("PUT", format!("{member}?ttl=5s"), vec![b'x'; 4_097], 413, "too_large"),
        bad("PUT", format!("{member}?session={none}"), "x", 410, "session_expired"),
        bad("PUT", format!("{member}?session={none}&hold=true"), "x", 400, "invalid_argument"),
        bad("PUT", format!("{member}?ttl=1ms"), "x", 400, "invalid_argument"),
        bad("PUT", format!("{member}?weight=1"), "x", 400, "unknown_parameter"),
        bad("PUT", member, "x", 400, "invalid_argument").with("content-type", "nonsense"),
        bad("PUT", "/v1/groups/g/members/new", "x", 404, "member_not_found"),
        bad("POST", member, "x", 405, "method_not_allowed"),
        bad("DELETE", format!("{member}?session={none}"), "", 404, "member_not_found"),
        bad("GET", "/v1/groups/g/members/nobody", "", 404, "member_not_found"),
        bad("GET", "/v1/groups/g?min=1&after=1", "", 400, "unknown_parameter"),
        bad("GET", "/v1/groups/g?watch=true&min=1", "", 400, "unknown_parameter"),
        bad("DELETE", format!("/v1/groups/g/members/?session={none}"), "", 404, "route_not_found"),
        bad("DELETE", "/v1/groups/g", "", 405, "method_not_allowed"),
    ];
    all_are_rejected(&server, table).await;
    server.expect(200, "PUT", &format!("{member}?progress=100"), vec![b'x'; 4_096]).await;
    server.expect(200, "GET", "/v1/groups/g?slots=4096", "").await;
}
