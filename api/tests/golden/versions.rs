//! Golden JSON for key versions.

use coracle_api::{KeyDiff, KeyVersions, RolledBack, VersionPolicies};

use super::golden;

#[test]
fn versions() {
    let policy = r#"{"prefix":"c/","keep":20,"keep_deleted":"720h","complete_since":3}"#;
    let entry = r#"{"key":"c/a","value":{"pool":8},"content_type":"application/json","create_revision":4,"mod_revision":4,"version":1}"#;
    golden::<VersionPolicies>(&format!(r#"{{"items":[{policy}],"revision":9}}"#));
    golden::<KeyVersions>(&format!(
        r#"{{"items":[{{"key_base64":"Yy//","revision":5,"time":"2026-11-22T05:40:11Z","cause":"session_expired","entry":null}},{{"key":"c/a","revision":4,"principal":"user:ann","comment":"why","entry":{entry}}}],"policy":{policy},"next_cursor":null,"revision":9}}"#
    ));
    golden::<KeyDiff>(&format!(
        r#"{{"items":[{{"key":"c/a","before":null,"after":{entry}}}],"from":3,"to":9,"next_cursor":"abc","revision":9}}"#
    ));
    golden::<RolledBack>(r#"{"written":2,"deleted":1,"skipped":0,"revision":9}"#);
}
