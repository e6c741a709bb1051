//! Golden JSON for the frames of streams.

use coracle_api::*;

use super::golden;

#[test]
fn frames() {
    golden::<WatchFrame>(
        r#"{"type":"snapshot","revision":42,"items":[{"key":"a","create_revision":1,"mod_revision":1,"version":1}],"more":true}"#,
    );
    golden::<WatchFrame<Lock>>(
        r#"{"type":"snapshot","revision":42,"items":[{"name":"a","holders":[],"waiters":[]}]}"#,
    );
    golden::<WatchFrame>(r#"{"type":"synced","revision":42}"#);
    golden::<WatchFrame>(
        r#"{"type":"change","revision":43,"time":"2026-11-22T05:40:11.25Z","events":[{"family":"kv","op":"put","key":"app/color","value":"red","content_type":"text/plain; charset=utf-8","version":2,"previous_revision":41},{"family":"kv","op":"put","key":"new","value_base64":"AA==","content_type":"application/octet-stream","version":1,"create":true},{"family":"kv","op":"delete","key_base64":"/w==","previous_revision":7,"cause":"session_expired"},{"family":"locks","op":"acquire","name":"deploy","session":"7587d8aa00000001","token":43,"mode":"exclusive","owner":"ci-7"}]}"#,
    );
    golden::<WatchFrame>(r#"{"type":"progress","revision":50}"#);
    golden::<WatchFrame>(r#"{"type":"gap","from":3,"to":40}"#);
    golden::<WatchFrame>(r#"{"type":"lagged","revision":40}"#);
    golden::<WatchFrame>(r#"{"type":"bye","revision":40,"reason":"shutdown"}"#);
    let error: WatchFrame = golden(
        r#"{"type":"error","problem":{"type":"/problems/compacted","title":"The revision is compacted","status":410,"code":"compacted","retry":"after_reread","effect":"none","detail":"compact_revision=40","compact_revision":40}}"#,
    );
    assert_eq!(error.resume_after(), None);
    let other: WatchFrame = serde_json::from_str(r#"{"type":"of_the_future","x":1}"#).unwrap();
    assert_eq!(other.kind(), "of_the_future");
}

#[test]
fn history_and_changed_names() {
    golden::<History>(
        r#"{"items":[{"family":"services","op":"updated","name":"web","principal":"user:ann","reason":"x","status":"critical","size":3,"revision":43,"time":"2026-11-22T05:40:11Z"}],"next_cursor":"AQ","revision":50,"compact_revision":7,"since":"2026-11-22T05:40:11Z","scanned":9}"#,
    );
    golden::<ChangesFrame>(
        r#"{"type":"changed","revision":43,"changes":[{"family":"locks","names":["deploy"]},{"family":"kv","many":true}]}"#,
    );
}

#[test]
fn hold_frames() {
    golden::<HoldFrame>(r#"{"type":"opened","session":"7587d8aa00000001","ttl":"15s","valid_for":"15s"}"#);
    golden::<HoldFrame>(r#"{"type":"waiting","position":2}"#);
    golden::<HoldFrame>(
        r#"{"type":"acquired","session":"7587d8aa00000001","token":811,"valid_for":"15s","mode":"shared"}"#,
    );
    golden::<HoldFrame>(r#"{"type":"held","valid_for":"15s"}"#);
    golden::<HoldFrame>(r#"{"type":"lost","reason":"session_expired"}"#);
    golden::<HoldFrame>(
        r#"{"type":"taken","family":"locks","name":"x","token":7,"reason":"broken","revision":12}"#,
    );
    golden::<HoldFrame>(r#"{"type":"bye","reason":"shutdown"}"#);
    let other: HoldFrame = serde_json::from_str(r#"{"type":"of_the_future","x":1}"#).unwrap();
    assert_eq!(other, HoldFrame::Other);
}
