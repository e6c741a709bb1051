//! Golden JSON for the flow control of queues, and for rate limits.

use coracle_api::queue::{Message, MessageInfo, QueueFlow, QueueInfo, QueueSpec, WaitingFor};
use coracle_api::{RateLimit, RateTaken};

use super::{golden, rejected};

const CONFIG: &str = r#""kind":"fifo","overflow":"reject","single_active":false,"paused":false"#;
const FLOW: &str = r#""order":"fair","group_concurrency":2,"max_in_flight":3,"rate":"100/1h","burst":4,"dedup":"while_waiting""#;

#[test]
fn queue_configuration() {
    let config = golden::<QueueSpec>(&format!("{{{CONFIG},{FLOW}}}"));
    assert_eq!(config.flow(), golden::<QueueFlow>(&format!("{{{FLOW}}}")));
    golden::<QueueSpec>(&format!(r#"{{{CONFIG},"order":"arrival","rate":"unlimited","dedup":"window"}}"#));
    rejected::<QueueSpec>(r#"{"oder":"fair"}"#, "unknown field `oder`");
    rejected::<QueueSpec>(r#"{"order":"random"}"#, "unknown variant `random`");
    rejected::<QueueSpec>(r#"{"rate":"100"}"#, "no period");
}

#[test]
fn reasons_for_waiting() {
    let queue = format!(
        r#"{{"name":"jobs","config":{{{CONFIG}}},"configured":true,"length":1,"ready":1,"blocked":0,"delayed":0,"in_flight":0,"held":0,"dead":0,"dead_letter":"jobs.dead","bytes":1,"waiting":0,{FLOW},"waiting_for":"rate","next_delivery":"2026-11-22T05:40:11Z"}}"#
    );
    golden::<QueueInfo>(&queue);

    let message = |reason: &str| {
        format!(
            r#"{{"id":"2-1","state":"ready","waiting_for":"{reason}","value":"a","content_type":"text/plain; charset=utf-8","deliveries":0,"sent":"2026-11-22T05:40:11Z"}}"#
        )
    };
    for reason in "receiver group group_concurrency max_in_flight rate paused delay retry release".split(' ')
    {
        golden::<MessageInfo>(&message(reason));
    }
    let newer = message("of_the_future");
    assert_eq!(serde_json::from_str::<MessageInfo>(&newer).unwrap().waiting_for, Some(WaitingFor::Other));
    assert_eq!(serde_json::from_str::<Message>(&newer).unwrap().id, "2-1");
}

#[test]
fn rates() {
    golden::<RateTaken>(r#"{"allowed":true,"remaining":19,"retry_after":"0s","revision":7}"#);
    golden::<RateTaken>(r#"{"allowed":false,"remaining":0,"retry_after":"1.5s","revision":7}"#);
    golden::<RateLimit>(
        r#"{"name":"mail","rate":"100/1m","burst":20,"remaining":19,"full_at":"2026-11-22T05:40:11Z"}"#,
    );
}
