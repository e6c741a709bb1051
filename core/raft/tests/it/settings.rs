//! Tests the settings of a single-node cluster: its bootstrap quota, and the flags of its only voter.

use std::time::Duration;

use coracle_raft::node::PartialSettings;
use coracle_raft::types::Member;
use coracle_raft::{Node, Options, StartMode};
use coracle_store::{FeatureLevel, Millis, Settings};
use tempfile::TempDir;

use crate::node::{program, soon};

/// Starts the node with these values, and returns the settings in effect when it begins to serve.
async fn started(data: &TempDir, founding_quota: u64, flag_values: PartialSettings) -> Settings {
    let member = Member::new("n1", "127.0.0.1:0", "");
    let start = StartMode::Bootstrap { members: vec![member.clone()], token: "test".into() };
    let listen = "127.0.0.1:0".parse().unwrap();
    let options = Options {
        bootstrap_settings: PartialSettings {
            quota_bytes: Some(founding_quota),
            ..PartialSettings::default()
        },
        settings_flags: flag_values,
        segment_bytes: Some(4 << 20),
        ..Options::new(data.path().to_owned(), member, listen, start)
    };
    let node = Node::start(options, program).await.unwrap();
    node.read_barrier(soon()).await.unwrap();
    let settings = node.status().settings;
    tokio::time::timeout(Duration::from_mins(1), node.shutdown()).await.unwrap();
    settings
}

#[tokio::test]
async fn memory_sets_the_quota_only_at_bootstrap_and_flags_apply_at_every_start() {
    let data = TempDir::new().unwrap();
    let initial_settings = Settings { quota_bytes: 1 << 20, ..Settings::default_at(FeatureLevel::NEWEST) };
    assert_eq!(started(&data, 1 << 20, PartialSettings::default()).await, initial_settings);
    assert_eq!(
        started(&data, 1 << 30, PartialSettings::default()).await,
        initial_settings,
        "there is more memory now"
    );
    let default = Settings::default().quota_bytes;
    let flag_values = PartialSettings {
        quota_bytes: Some(default),
        history_age: Some(Millis(5000)),
        ..PartialSettings::default()
    };
    let given = Settings { history_age: Millis(5000), ..Settings::default_at(FeatureLevel::NEWEST) };
    assert_eq!(started(&data, 1 << 20, flag_values).await, given, "the default is a wish like any other");
    assert_eq!(
        started(&data, 1 << 20, PartialSettings::default()).await,
        given,
        "nobody wishes anything else"
    );
}
