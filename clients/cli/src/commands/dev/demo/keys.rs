//! Writes a tree of configuration keys, and keeps editing one of them so that it has a history.

use std::time::Duration;

use coracle_client::api::Value;
use coracle_client::{Coracle, Error};
use serde_json::json;

use super::{cycle, repeat, retry};

const TEXTS: &[(&str, &str)] = &[
    ("config/checkout/currency", "EUR"),
    ("config/checkout/log-level", "info"),
    ("config/payments/log-level", "warn"),
    ("config/search/log-level", "debug"),
    ("config/search/synonyms.txt", "sofa, couch, settee\ntrainers, sneakers\ntorch, flashlight\n"),
    ("config/storefront/banner", "Free delivery on orders over 50 EUR"),
    ("maintenance-window", "Sunday 02:00-04:00 UTC"),
    ("releases/production/checkout", "2.13.4"),
    ("releases/production/payments", "4.0.0"),
    ("releases/production/search", "1.8.1"),
    ("releases/staging/checkout", "2.14.0"),
    ("releases/staging/payments", "4.0.1"),
    ("releases/staging/search", "1.8.2"),
];

pub async fn run(client: &Coracle) {
    retry("configuration", async || seed(client).await).await;
    let mut step = 0;
    repeat("rollout", Duration::from_secs(20), async || {
        step += 1;
        roll_out(client, step).await
    })
    .await;
}

async fn seed(client: &Coracle) -> Result<(), Error> {
    let documents = [
        ("config/checkout/database", json!({"host": "db-1.internal", "port": 5432, "pool": 10})),
        ("config/checkout/database", json!({"host": "db-2.internal", "port": 5432, "pool": 25})),
        ("config/checkout/limits", json!({"cart_items": 100, "orders_per_minute": 600})),
        ("config/payments/providers", json!({"primary": "cards", "fallback": "bank", "timeout": "8s"})),
        ("config/search/index", json!({"shards": 12, "replicas": 2, "refresh": "5s"})),
        ("features/gift-cards", json!({"enabled": false, "owner": "payments"})),
        ("features/saved-carts", json!({"enabled": true, "owner": "checkout"})),
    ];
    for (key, document) in &documents {
        client.kv().put(key, indented(document)).await?;
    }
    for (key, text) in TEXTS {
        client.kv().put(key, *text).await?;
    }
    roll_out(client, 0).await
}

async fn roll_out(client: &Coracle, step: usize) -> Result<(), Error> {
    let percent = cycle(&[1, 5, 10, 25, 50, 75, 100], step);
    let flag = json!({"enabled": true, "owner": "checkout", "percent": percent});
    client.kv().put("features/one-page-checkout", indented(&flag)).await.map(drop)
}

fn indented(document: &serde_json::Value) -> Value {
    Value::new(format!("{document:#}"), "application/json")
}
