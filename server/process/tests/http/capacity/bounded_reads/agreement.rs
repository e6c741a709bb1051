//! Tests that the single read, the list, the count and the metrics agree for large objects of every recipe.

use super::{Dataset, fill};
use crate::reads::status::{metric, read, rows, status};
use crate::support::server::start_in_real_time;

/// More than the listed holders of a lock, a page of a list, and a batch of a large object's copy.
const MANY: u64 = 1_100;

#[tokio::test]
#[ignore = "slow tier: creates a thousand objects of each type"]
async fn reads_lists_and_metrics_agree_for_every_recipe() {
    // The keys of etcd's v2 API have no list in the native API.
    for family in coracle_recipes::RECIPE_NAMES.iter().copied().filter(|name| *name != "v2") {
        let server = start_in_real_time(|_| {}).await;
        fill(&Dataset { node: server.node().clone(), many: MANY, backlog: 1 }, family).await;
        let first = read(&server, &format!("{family}?limit=1000")).await;
        let cursor = first["next_cursor"].as_str().unwrap();
        let rest = read(&server, &format!("{family}?limit=1000&cursor={cursor}")).await;
        let all: Vec<_> = [&first, &rest].iter().flat_map(|it| it["items"].as_array().unwrap()).collect();
        let count = all.len() as u64;
        assert_eq!(read(&server, &format!("{family}?count_only=true")).await["count"], count, "{family}");
        let largest = all.iter().find(|it| it["name"] == "crowded").unwrap_or(&all[0]);
        let path = format!("{family}/{}", largest["name"].as_str().expect(family));
        if family == "services" {
            // The list has counts in place of the instances.
            let one = read(&server, &path).await;
            assert_eq!(largest["healthy"], one["healthy"]);
            assert_eq!(largest["instances"], one["items"].as_array().unwrap().len());
        } else {
            status(&server, &path).await;
        }
        let metrics = match family {
            "locks" => vec![("locks", count), ("lock_waiters", MANY)],
            "queues" => vec![("queues", count), (r#"queue_messages{state="ready"}"#, 2 * MANY + 1)],
            "topics" => vec![("subscriptions", 22), ("subscription_lag_messages", 11 * (MANY + 1))],
            "services" => vec![(r#"service_instances{status="passing"}"#, 2 * MANY + 99)],
            "schedules" => vec![(r#"schedules{state="active"}"#, count)],
            "rates" => vec![("rates", count)],
            _ => Vec::new(),
        };
        for (series, expected) in metrics {
            assert_eq!(metric(&server, series).await, expected, "{series}");
        }
        if family == "groups" {
            assert!(rows(&server, "/v1/groups/crowded/members/m000001").await < 20);
        }
        server.stop().await;
    }
}
