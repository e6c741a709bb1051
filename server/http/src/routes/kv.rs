//! The routes for keys, transactions and events.

use coracle_api::Code::{
    Compacted, DuplicateKey, KeyNotFound, MethodNotAllowed, NotHolder, NotLeader, OutOfRange, QueueFull,
    QueueKindMismatch, ReceiptStale, RevisionMismatch, SessionExpired, SubscriptionNotFound, TopicFull,
};
use coracle_api::{Deleted, Entry, Event, HoldFrame, KvHistory, KvList, Put, Txn, TxnResult};
use schemars::JsonSchema;

use crate::routes::endpoint::{Content, Endpoint, Family, delete, get, head, post, put};
use crate::routes::params::{CURSOR, IF_ABSENT, IF_MATCH, IF_NONE_MATCH, Kind, LIMIT, Param, REVISION};
use crate::{events, keys, txn};

const KEY: Param = Param::new("key", Kind::Text(1, 512))
    .says("The key, which may contain slashes. If it cannot be written in a URL path, use `/v1/kv?key=`.")
    .in_path();
const EXACT: Param = Param::new("key", Kind::Text(1, 512))
    .says("Selects a single key. Use it for keys that cannot be written in a URL path.");
/// A key that is read or deleted. It has no length limit, because etcd clients can create longer keys.
const ANY_KEY: Param = Param { kind: Kind::Text(1, usize::MAX), ..KEY };
const ANY_EXACT: Param = Param { kind: ANY_KEY.kind, ..EXACT };
const RETURN: Param = Param::word("return", &["previous", "none"])
    .says("`previous` includes the key's previous value in the response.");
const PREFIX: Param =
    Param::text("prefix").says("Select the keys that start with this prefix.").example("app/");
const RANGE: &[Param] = &[
    Param::text("start").says("Start of the key range, inclusive.").example("a"),
    Param::text("end").says("End of the key range, exclusive.").example("b"),
];

/// A page of keys, one entry with `key=`, or a key's versions with `history=true`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
enum Listed {
    List(KvList),
    History(KvHistory),
    Entry(Entry),
}

/// A key's entry, or its versions with `history=true`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
enum One {
    Entry(Entry),
    History(KvHistory),
}

pub fn family() -> Family {
    Family {
        name: "Keys",
        says: "The key-value store: read, write, list and watch keys, run transactions, and stream all changes.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/kv/{*key}", keys::serve).says("Read a key.")
            .more("Returns the value as it was stored. With `format=json`, returns an entry with the value and its metadata.")
            .takes(&[ANY_KEY, REVISION, IF_MATCH, IF_NONE_MATCH, HISTORY]).formats(&["raw"]).waits().takes(&[HISTORY_LIMIT, CURSOR.with("history=true")]).watches::<Entry>()
            .answers_with(200, Content::Value).answers::<One>(200).problems(&[KeyNotFound, Compacted, RevisionMismatch]),
        head("/v1/kv/{*key}", keys::serve).says("Read a key's metadata as headers.")
            .takes(&[ANY_KEY, REVISION, IF_MATCH, IF_NONE_MATCH]).formats(&["raw"]).waits()
            .answers_with(200, Content::None).problems(&[KeyNotFound, Compacted, RevisionMismatch]),
        put("/v1/kv/{*key}", keys::serve).says("Write a key.")
            .more("The body is the value, and its content type is stored with it. With `hold=true`, the key exists as \
                long as the connection stays open.")
            .takes(&[KEY, IF_MATCH, IF_ABSENT, RETURN, KEEP_SESSION]).trio().changes().value()
            .answers::<Put>(200).answers::<Put>(201).streams::<HoldFrame>("hold=true").problems(&[RevisionMismatch]),
        delete("/v1/kv/{*key}", keys::serve).says("Delete a key.")
            .takes(&[ANY_KEY, IF_MATCH, IF_ABSENT, RETURN]).changes()
            .answers::<Deleted>(200).problems(&[RevisionMismatch]),
        post("/v1/kv/{*key}", keys::serve).named("kv.append").says("Create a sequential key under a folder.")
            .more("The path must end with a slash. The server appends twenty digits to it.")
            .takes(&[FOLDER]).trio().changes().value()
            .answers::<Put>(201).streams::<HoldFrame>("hold=true").problems(&[MethodNotAllowed]),
        get("/v1/kv", keys::serve).says("List keys, or read the key given in `key`.")
            .more("With `key`, this behaves like `GET /v1/kv/{key}` and does not accept the list parameters.")
            .takes(&[PREFIX]).takes(RANGE).takes(LISTING).pages().waits().watches::<Entry>()
            .answers::<Listed>(200).answers_with(200, Content::Value).problems(&[KeyNotFound, RevisionMismatch]),
        put("/v1/kv", keys::serve).named("kv.put_exact").says("Write a key that cannot be written in a URL path.")
            .takes(&[EXACT.required(), IF_MATCH, IF_ABSENT, RETURN, KEEP_SESSION]).trio().changes().value()
            .answers::<Put>(200).answers::<Put>(201).streams::<HoldFrame>("hold=true").problems(&[RevisionMismatch, MethodNotAllowed]),
        delete("/v1/kv", keys::serve).named("kv.delete_range").says("Delete a range of keys, or the key given in `key`.")
            .takes(&[PREFIX]).takes(RANGE).takes(&[ALL, ANY_EXACT, IF_MATCH.with("key=a"), IF_ABSENT.with("key=a"), RETURN.with("key=a")]).needs("prefix=app/").changes()
            .answers::<Deleted>(200).problems(&[RevisionMismatch]),
        post("/v1/kv", keys::serve).named("kv.append_exact").says("Create a sequential key under a folder that cannot be written in a URL path.")
            .takes(&[EXACT.required().example("jobs/")]).trio().changes().value()
            .answers::<Put>(201).streams::<HoldFrame>("hold=true").problems(&[MethodNotAllowed]),
        post("/v1/txn", txn::run).says("Change several keys atomically if all comparisons succeed.")
            .more("A failed comparison is not an error: `succeeded` is false, and the `else` operations are applied.")
            .json_required::<Txn>().sample(r#"{"then":[{"op":"get","key":"a"}]}"#).problems(&[QueueKindMismatch, SubscriptionNotFound]).changes().answers::<TxnResult>(200)
            .problems(&[DuplicateKey, SessionExpired, NotHolder, NotLeader, OutOfRange, QueueFull, ReceiptStale, TopicFull]),
        get("/v1/events", events::stream).says("Stream the changes of all resource types.")
            .more("The stream has no snapshot. After a `gap`, it continues with the oldest retained change.")
            .takes(&[FAMILY, NAME_PREFIX]).always_watches::<Event>(),
    ]
}

const FOLDER: Param = Param::new("key", Kind::Text(1, 512))
    .says("The folder, which must end with a slash.")
    .in_path()
    .example("jobs/");
const KEEP_SESSION: Param = Param::flag("keep_session").says("Keep the key attached to its current session.");
const HISTORY: Param = Param::flag("history").says("Return the key's retained versions.");
const HISTORY_LIMIT: Param =
    LIMIT.says("Return at most this many of the latest versions.").with("history=true");
const ALL: Param = Param::flag("all").says("Confirms that an empty prefix should delete every key.");
const LISTING: &[Param] = &[
    Param::flag("keys_only").says("Omit the values."),
    Param::flag("count_only").says("Return only the number of keys."),
    Param::text("delimiter")
        .says("Group keys that are equal up to the next delimiter into one folder in `prefixes`.")
        .example("/"),
    Param::word("order", &["asc", "desc"]).says("Sort order by key."),
    ANY_EXACT,
    HISTORY.with("key=a"),
    IF_MATCH.with("key=a"),
    IF_NONE_MATCH.with("key=a"),
];
const FAMILY: Param = Param::new("family", Kind::Family).says("Include only events of this resource type.");
const NAME_PREFIX: Param =
    Param::text("prefix").says("Include only names that start with this prefix.").example("app/");
