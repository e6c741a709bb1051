//! The worst case of every route. All routes get the worst input ([`super::input`]); an entry says what bounds the
//! response.

use std::collections::BTreeSet;

use serde_json::Value;

use Worst::{Large, Object, Paged, Small, Streamed};

/// The largest response of a route.
#[derive(Clone, Copy, PartialEq)]
pub enum Worst {
    /// At most one stored value, or a list of bounded length with no values in it.
    Small,
    /// A page that ends at `page_bytes_max`. The routes share that code, which the queue and election tests exercise.
    Paged,
    /// One object with all its members. The routes share the serializer, which the group test exercises.
    Object,
    /// Sent in chunks as it is produced.
    Streamed,
    /// Many values. This names the test in [`super::responses`] or [`super::etcd`] that requests them.
    Large(&'static str),
}

/// Methods, path, and worst case.
const HTTP: &[(&str, &str, Worst)] = &[
    ("GET", "/", Small),
    ("GET", "/console/{file}", Small),
    ("GET", "/docs", Small),
    ("GET", "/docs/{page}", Small),
    ("GET", "/livez", Small),
    ("GET", "/metrics", Small),
    ("GET", "/openapi.json", Small),
    ("GET", "/problems/{code}", Small),
    ("GET", "/readyz", Small),
    ("GET", "/v1/auth/check", Small),
    ("GET", "/v1/auth/dry-run", Object),
    ("GET", "/v1/auth/own-tokens", Small),
    ("DELETE PUT", "/v1/auth/own-tokens/{name}", Small),
    ("POST", "/v1/auth/rotate", Small),
    ("GET", "/v1/auth/users/{name}/logins", Small),
    ("POST", "/v1/auth/init", Small),
    ("POST", "/v1/auth/txn", Object),
    ("POST", "/v1/auth/login", Small),
    ("POST", "/v1/auth/logout", Small),
    ("GET", "/v1/auth/me", Small),
    ("PUT", "/v1/auth/password", Small),
    ("GET", "/v1/auth/roles", Paged),
    ("DELETE GET PUT", "/v1/auth/roles/{name}", Small),
    ("GET PUT", "/v1/auth/status", Small),
    ("GET", "/v1/auth/tokens", Paged),
    ("DELETE GET PUT", "/v1/auth/tokens/{name}", Small),
    ("GET", "/v1/auth/users", Paged),
    ("DELETE GET PUT", "/v1/auth/users/{name}", Small),
    ("DELETE", "/v1/barriers", Small),
    ("GET", "/v1/barriers", Paged),
    ("DELETE PUT", "/v1/barriers/{name}", Small),
    ("GET", "/v1/barriers/{name}", Object),
    ("POST", "/v1/barriers/{name}/await", Small),
    ("POST", "/v1/barriers/{name}/close", Small),
    ("POST", "/v1/barriers/{name}/enter", Small),
    ("POST", "/v1/barriers/{name}/leave", Small),
    ("POST", "/v1/barriers/{name}/open", Small),
    ("GET", "/v1/changes", Small),
    ("GET", "/v1/cluster", Small),
    ("DELETE", "/v1/counters", Small),
    ("GET", "/v1/counters", Paged),
    ("DELETE GET PUT", "/v1/counters/{name}", Small),
    ("POST", "/v1/counters/{name}/add", Small),
    ("GET", "/v1/elections", Large("election_responses_have_bounded_cost")),
    ("GET", "/v1/elections/{name}", Large("election_responses_have_bounded_cost")),
    ("POST", "/v1/elections/{name}/campaign", Small),
    ("POST", "/v1/elections/{name}/proclaim", Small),
    ("POST", "/v1/elections/{name}/renew", Small),
    ("POST", "/v1/elections/{name}/resign", Small),
    ("POST", "/v1/elections/{name}/transfer", Small),
    ("GET", "/v1/events", Large("key_responses_have_bounded_cost")),
    ("DELETE", "/v1/fences", Small),
    ("GET", "/v1/fences", Paged),
    ("DELETE GET", "/v1/fences/{name}", Small),
    ("POST", "/v1/fences/{name}/check", Small),
    ("GET", "/v1/groups", Paged),
    ("GET", "/v1/groups/{name}", Large("group_responses_have_bounded_cost")),
    ("DELETE GET PUT", "/v1/groups/{name}/members/{id}", Small),
    ("GET", "/v1/history", Small),
    ("DELETE POST PUT", "/v1/kv", Small),
    ("GET", "/v1/kv", Large("key_responses_have_bounded_cost")),
    ("DELETE HEAD POST PUT", "/v1/kv/{key}", Small),
    ("GET", "/v1/kv/{key}", Large("key_responses_have_bounded_cost")),
    ("DELETE", "/v1/latches", Small),
    ("GET", "/v1/latches", Paged),
    ("DELETE PUT", "/v1/latches/{name}", Small),
    ("GET", "/v1/latches/{name}", Object),
    ("POST", "/v1/latches/{name}/await", Small),
    ("POST", "/v1/latches/{name}/count_down", Small),
    ("GET", "/v1/limits", Small),
    ("GET", "/v1/locks", Paged),
    ("POST", "/v1/locks", Small),
    ("DELETE PUT", "/v1/locks/{name}", Small),
    ("GET", "/v1/locks/{name}", Object),
    ("POST", "/v1/locks/{name}/acquire", Small),
    ("POST", "/v1/locks/{name}/release", Small),
    ("POST", "/v1/locks/{name}/renew", Small),
    ("POST", "/v1/locks/{name}/transfer", Small),
    ("POST", "/v1/maintenance/compact", Small),
    ("GET", "/v1/maintenance/hash", Small),
    ("GET", "/v1/members", Paged),
    ("POST", "/v1/members", Small),
    ("DELETE GET", "/v1/members/{id}", Small),
    ("POST", "/v1/members/{id}/promote", Small),
    ("POST", "/v1/members/{id}/transfer", Small),
    ("GET", "/v1/queues", Paged),
    ("DELETE PUT", "/v1/queues/{name}", Small),
    ("GET", "/v1/queues/{name}", Object),
    ("POST", "/v1/queues/{name}/ack", Small),
    ("POST", "/v1/queues/{name}/batch", Small),
    ("POST", "/v1/queues/{name}/break", Small),
    ("POST", "/v1/queues/{name}/close", Small),
    ("GET", "/v1/queues/{name}/count", Small),
    ("POST", "/v1/queues/{name}/combined", Small),
    ("POST", "/v1/queues/{name}/flow", Small),
    ("GET", "/v1/queues/{name}/messages", Large("queue_responses_have_bounded_cost")),
    ("DELETE POST", "/v1/queues/{name}/messages", Small),
    ("DELETE GET", "/v1/queues/{name}/messages/{id}", Small),
    ("POST", "/v1/queues/{name}/nack", Small),
    ("POST", "/v1/queues/{name}/open", Small),
    ("POST", "/v1/queues/{name}/purge", Small),
    ("POST", "/v1/queues/{name}/expedite", Small),
    ("GET", "/v1/queues/{name}/receipts", Small),
    ("POST", "/v1/queues/{name}/receive", Large("queue_responses_have_bounded_cost")),
    ("POST", "/v1/queues/{name}/redrive", Small),
    ("POST", "/v1/queues/{name}/renew", Small),
    ("GET", "/v1/queues/{name}/sources", Small),
    ("POST", "/v1/queues/{name}/transfer", Small),
    ("GET", "/v1/rates", Paged),
    ("DELETE GET", "/v1/rates/{name}", Small),
    ("POST", "/v1/rates/{name}/take", Small),
    ("DELETE", "/v1/schedules", Small),
    ("GET", "/v1/schedules", Paged),
    ("DELETE GET PUT", "/v1/schedules/{name}", Small),
    ("POST", "/v1/schedules/{name}/pause", Small),
    ("POST", "/v1/schedules/{name}/resume", Small),
    ("POST", "/v1/schedules/{name}/trigger", Small),
    ("GET", "/v1/semaphores", Paged),
    ("DELETE PUT", "/v1/semaphores/{name}", Small),
    ("GET", "/v1/semaphores/{name}", Object),
    ("POST", "/v1/semaphores/{name}/acquire", Small),
    ("POST", "/v1/semaphores/{name}/release", Small),
    ("POST", "/v1/semaphores/{name}/renew", Small),
    ("POST", "/v1/semaphores/{name}/transfer", Small),
    ("GET", "/v1/services", Large("service_responses_have_bounded_cost")),
    ("DELETE PUT", "/v1/services/{name}", Small),
    ("GET", "/v1/services/{name}", Large("service_responses_have_bounded_cost")),
    ("GET", "/v1/services/{name}/instances", Large("service_responses_have_bounded_cost")),
    ("POST", "/v1/services/{name}/instances", Small),
    ("DELETE GET PUT", "/v1/services/{name}/instances/{id}", Small),
    ("POST", "/v1/services/{name}/instances/{id}/drain", Small),
    ("DELETE PUT", "/v1/services/{name}/instances/{id}/maintenance", Small),
    ("POST", "/v1/services/{name}/instances/{id}/renew", Small),
    ("POST", "/v1/services/{name}/instances/{id}/report", Small),
    ("DELETE PUT", "/v1/services/{name}/instances/{id}/weight", Small),
    ("GET", "/v1/services/{name}/pick", Large("service_responses_have_bounded_cost")),
    ("POST", "/v1/renewals", Object),
    ("GET", "/v1/sessions", Paged),
    ("POST", "/v1/sessions", Small),
    ("DELETE", "/v1/sessions/{id}", Small),
    ("GET", "/v1/sessions/{id}", Object),
    ("POST", "/v1/sessions/{id}/hold", Small),
    ("POST", "/v1/sessions/{id}/renew", Small),
    ("POST", "/v1/settings", Small),
    ("GET", "/v1/snapshot", Streamed),
    ("GET", "/v1/summary", Small),
    ("GET", "/v1/attention", Small),
    ("POST", "/v1/attention/dismiss", Small),
    ("GET", "/v1/topics", Paged),
    ("DELETE GET PUT", "/v1/topics/{topic}", Small),
    ("POST", "/v1/topics/{topic}/batch", Small),
    ("POST", "/v1/topics/{topic}/combined", Small),
    ("GET", "/v1/topics/{topic}/messages", Large("topic_responses_have_bounded_cost")),
    ("POST", "/v1/topics/{topic}/messages", Small),
    ("GET", "/v1/topics/{topic}/messages/{seq}", Small),
    ("GET", "/v1/topics/{topic}/subscriptions", Paged),
    ("DELETE GET PUT", "/v1/topics/{topic}/subscriptions/{name}", Small),
    ("POST", "/v1/topics/{topic}/subscriptions/{name}/ack", Small),
    ("POST", "/v1/topics/{topic}/subscriptions/{name}/nack", Small),
    ("GET", "/v1/topics/{topic}/subscriptions/{name}/receipts", Small),
    ("POST", "/v1/topics/{topic}/subscriptions/{name}/receive", Large("topic_responses_have_bounded_cost")),
    ("POST", "/v1/topics/{topic}/subscriptions/{name}/renew", Small),
    ("POST", "/v1/topics/{topic}/subscriptions/{name}/seek", Small),
    ("POST", "/v1/txn", Large("transaction_responses_have_bounded_cost")),
    ("DELETE", "/v1/versions", Small),
    ("GET", "/v1/versions", Paged),
    ("GET", "/v1/versions/diff", Paged),
    ("DELETE GET PUT", "/v1/versions/policies", Small),
    ("POST", "/v1/versions/rollback", Small),
    ("GET", "/version", Small),
];

/// By the last segment of the gRPC path, or by the JSON path if there is none.
const ETCD: &[(&str, Worst)] = &[
    ("Range Txn DeleteRange Watch", Large("large_ranges_have_bounded_cost")),
    ("RangeStream Snapshot Observe LeaseKeepAlive", Streamed),
    ("LeaseTimeToLive LeaseLeases UserList RoleList", Object),
    ("Put Compact /v3/coracle/leap LeaseGrant LeaseRevoke", Small),
    ("Lock Unlock Campaign Proclaim Leader Resign", Small),
    ("MemberList MemberAdd MemberRemove MemberPromote MemberUpdate MoveLeader", Small),
    ("Status Alarm Defragment Hash HashKV Downgrade Check", Small),
    ("AuthStatus AuthDisable AuthEnable Authenticate", Small),
    ("UserAdd UserGet UserDelete UserChangePassword UserGrantRole UserRevokeRole", Small),
    ("RoleAdd RoleGet RoleDelete RoleGrantPermission RoleRevokePermission", Small),
];

pub const V2: &[(&str, Worst)] = &[
    ("/v2/keys", Large("large_v2_trees_have_bounded_cost")),
    ("/v2/machines", Small),
    ("/v2/members", Small),
    ("/v2/stats", Small),
    ("/v2/auth", Small),
];

/// The OpenAPI document, which is generated from the route table.
pub fn document() -> Value {
    serde_json::from_str(include_str!("../../../../api/openapi.json")).unwrap()
}

/// Each route as `METHOD /path`, with its OpenAPI operation.
pub fn operations(document: &Value) -> Vec<(String, &Value)> {
    let paths = document["paths"].as_object().unwrap().iter();
    let all = paths.flat_map(|(path, item)| {
        let operations = item.as_object().unwrap().iter().filter(|(_, it)| it.get("operationId").is_some());
        operations.map(move |(method, it)| (format!("{} {path}", method.to_uppercase()), it))
    });
    all.collect()
}

/// The gRPC path and the JSON path of each row of the etcd method table. One of them may be empty.
pub fn etcd_methods() -> Vec<(&'static str, &'static str)> {
    let source = include_str!("../../../../server/etcd/src/methods.rs");
    let rows = source.split_once("\nmethods! {\n").unwrap().1.lines().take_while(|line| *line != "}");
    rows.map(|row| row.split('"').collect::<Vec<_>>()).map(|parts| (parts[1], parts[3])).collect()
}

#[test]
fn every_route_has_a_worst_case() {
    let mut served: BTreeSet<_> = operations(&document()).into_iter().map(|(route, _)| route).collect();
    let name = |(grpc, json): (&str, &str)| grpc.rsplit_once('/').map_or(json, |(_, name)| name).to_owned();
    served.extend(etcd_methods().into_iter().map(name));
    let v2 = include_str!("../../../../server/etcd/src/v2.rs").split('"');
    served.extend(v2.filter(|text| text.starts_with("/v2/")).map(str::to_owned));

    let mut entries = Vec::new();
    for (methods, path, worst) in HTTP {
        entries.extend(methods.split(' ').map(|method| (format!("{method} {path}"), *worst)));
    }
    for (names, worst) in ETCD.iter().chain(V2) {
        entries.extend(names.split(' ').map(|name| (name.to_owned(), *worst)));
    }
    let listed: BTreeSet<_> = entries.iter().map(|(route, _)| route.clone()).collect();
    let differences: Vec<_> = served.symmetric_difference(&listed).collect();
    assert!(differences.is_empty(), "add or remove the worst-case entry of {differences:?} in {}", file!());

    let tests = [include_str!("responses.rs"), include_str!("etcd.rs")].concat();
    for (route, worst) in entries {
        if let Large(test) = worst {
            assert!(tests.contains(&format!("async fn {test}()")), "{route}: there is no test {test}");
        }
    }
}
