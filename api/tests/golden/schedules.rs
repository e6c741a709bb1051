//! Golden JSON for schedules.

use coracle_api::{Schedule, ScheduleConfig, ScheduleRunState, ScheduleTriggered};

use super::{golden, rejected};

#[test]
fn configuration() {
    golden::<ScheduleConfig>(
        r#"{"cron":"12 3 * * *","zone":"Europe/Berlin","queue":"reports","message":{"value":{"kind":"full"},"content_type":"application/json"},"on_overlap":"queue","catch_up":"all","catch_up_limit":3,"grace":"1m","jitter":"5s","starting_deadline":"1h","max_attempts":2,"priority":9}"#,
    );
    golden::<ScheduleConfig>(
        r#"{"every":"15m","topic":"ticks","message":{"value_base64":"AP8=","content_type":"application/octet-stream"},"on_overlap":"allow","catch_up":"none"}"#,
    );
    golden::<ScheduleConfig>(r#"{"at":"2026-11-22T05:40:11Z","on_overlap":"skip","catch_up":"last"}"#);
    rejected::<ScheduleConfig>(r#"{"corn":"@daily"}"#, "unknown field `corn`");
    rejected::<ScheduleConfig>(r#"{"message":{"vaule":"x"}}"#, "unknown field `vaule`");
    rejected::<ScheduleConfig>(r#"{"on_overlap":"replace"}"#, "unknown variant `replace`");
}

#[test]
fn runs() {
    golden::<Schedule>(
        r#"{"name":"sync","config":{"every":"1h"},"paused":false,"next":["2026-11-22T06:00:00Z"],"blocked":"the queue is full","runs":[{"id":"sync@2026-11-22T05:00:00Z","time":"2026-11-22T05:00:00Z","state":"succeeded","count":1,"message_id":"8-0","ended":"2026-11-22T05:40:11Z","attempts":2,"started":"2026-11-22T05:39:00Z","worker":"web-1/77","reason":"exit code 1"}],"totals":{"fired":6,"succeeded":1,"failed":2,"cancelled":3,"skipped":4,"missed":5}}"#,
    );
    for state in "active succeeded failed cancelled published skipped missed".split(' ') {
        golden::<ScheduleTriggered>(&format!(
            r#"{{"run":{{"id":"sync@trigger-9","time":"2026-11-22T05:40:11Z","state":"{state}","count":1}},"revision":9}}"#
        ));
    }
    assert_eq!(
        serde_json::from_str::<ScheduleRunState>(r#""of_the_future""#).unwrap(),
        ScheduleRunState::Other
    );
}
