//! Generates the reference pages for configuration, etcd's flags and limits.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use coracle_api::ByteSize;
use coracle_server::Config;
use coracle_server::config::SETTINGS;
use coracle_server::config::etcd::{self, Effect};
use coracle_test_support::reference::{assert_section, inline};
use coracle_test_support::wait;
use serde_json::Value;

use crate::support::server::start;

#[test]
fn the_configuration_page_matches_the_settings() {
    let mut text = String::new();
    for group in SETTINGS.chunk_by(|a, b| a.heading == b.heading) {
        writeln!(text, "\n## {}\n", group[0].heading).unwrap();
        text.push_str(
            "| Flag | Environment variable | File key | Default | Description |\n|---|---|---|---|---|\n",
        );
        for setting in group {
            // A default that is not a literal value is described at the end of the help.
            let described = setting.help.strip_suffix(']').and_then(|help| help.rsplit_once(" [default: "));
            let (help, default) = match described {
                Some((help, default)) => (help, inline(default)),
                None if setting.default.is_empty() => (setting.help, "none".to_owned()),
                None => (setting.help, format!("`{}`", setting.default)),
            };
            let flag = format!("--{} {}", setting.flag(), setting.value_name);
            let flag = flag.trim_end();
            let variable = setting.variable();
            let key = setting.name;
            writeln!(text, "| `{flag}` | `{variable}` | `{key}` | {default} | {} |", inline(help)).unwrap();
        }
    }
    assert_section("configuration.md", "settings", &text);
}

#[test]
fn the_page_of_etcd_flags_matches_the_table() {
    let mut text = "| Flags of etcd | With `coracle etcd` | Notes |\n|---|---|---|\n".to_owned();
    let code = |name: &str| format!("`--{}`", name.replace('_', "-"));
    for row in etcd::FLAGS {
        let effect = match row.effect {
            Effect::Sets(settings) => settings.iter().map(|it| code(it)).collect::<Vec<_>>().join(", "),
            Effect::Ignored => "Ignored".to_owned(),
            Effect::Rejected { unless: [] } => "Stops the start".to_owned(),
            Effect::Rejected { unless } => format!("Stops the start, unless `{}`", unless.join("` or `")),
        };
        let flags = row.names().map(code).collect::<Vec<_>>().join(", ");
        writeln!(text, "| {flags} | {effect} | {} |", row.note).unwrap();
    }
    assert_section("etcd-flags.md", "flags", &text);
}

/// The settings that change limits: the name, a value other than the default, and the limits that it changes.
const ADJUSTABLE: &[(&str, &str, &[&str])] = &[
    ("max_value", "1KiB", &["value_bytes_max"]),
    ("max_waiters", "7", &["waiting_requests_max"]),
    ("max_streams", "9", &["streams_max"]),
    ("quota", "128MiB", &["quota_bytes", "idempotency_bytes_max"]),
];

/// Returns the limits of a node that is started with `flags`, which must include the quota.
async fn limits(flags: &[(&str, &str)]) -> BTreeMap<String, Value> {
    let flags = flags.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    let mut given = Config::load(flags, [], None).unwrap();
    let quota = given.quota.0;
    let server = start(|config| {
        given.data.clone_from(&config.data);
        given.listen = config.listen;
        given.peer_listen = config.peer_listen;
        given.segment_bytes = config.segment_bytes;
        *config = given;
    })
    .await;
    // The leader applies the quota flag in the background.
    let limits = wait::until("the quota takes effect", async || {
        let limits = server.expect(200, "GET", "/v1/limits", "").await.json();
        if limits["quota_bytes"] == quota { Ok(limits) } else { Err(limits) }
    })
    .await;
    serde_json::from_value(limits).unwrap()
}

fn document() -> Value {
    serde_json::from_str(coracle_http::document()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limits_page_matches_the_endpoint() {
    // Without the flag, the quota would depend on this machine's memory.
    let quota = SETTINGS.iter().find(|setting| setting.name == "quota").unwrap();
    let defaults = limits(&[(quota.name, quota.default)]).await;
    let flags: Vec<_> = ADJUSTABLE.iter().map(|&(name, value, _)| (name, value)).collect();
    let adjusted = limits(&flags).await;

    let document = document();
    let response = &document["paths"]["/v1/limits"]["get"]["responses"]["200"];
    let target = response["content"]["application/json"]["schema"]["$ref"].as_str().unwrap();
    let fields = &document.pointer(target.trim_start_matches('#')).unwrap()["properties"];

    let mut text = "| Limit | Default | Meaning | Flag |\n|---|---|---|---|\n".to_owned();
    for (name, value) in &defaults {
        let setting = ADJUSTABLE.iter().find(|(_, _, limits)| limits.contains(&name.as_str()));
        assert_eq!(setting.is_some(), adjusted[name] != *value, "whether a setting changes {name}");
        let flag = setting.map(|(setting, ..)| format!("`--{}`", setting.replace('_', "-")));
        let default = match value.as_u64() {
            Some(bytes) if name.contains("bytes") && bytes >= 1024 => {
                format!("{bytes} ({})", ByteSize(bytes))
            }
            Some(number) => number.to_string(),
            None => value.as_str().unwrap().to_owned(),
        };
        let meaning = fields[name]["description"].as_str();
        let meaning = inline(meaning.unwrap_or_else(|| panic!("{name} has no description")));
        writeln!(text, "| `{name}` | {default} | {meaning} | {} |", flag.unwrap_or_default()).unwrap();
    }
    assert_section("limits.md", "limits", &text);
}
