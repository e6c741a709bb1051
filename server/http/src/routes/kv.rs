//! The routes for keys and transactions.

use coracle_api::CodeV2::{
    Compacted, DuplicateKey, KeyNotFound, MethodNotAllowed, NotHolder, NotLeader, OutOfRange, QueueFull,
    QueueKindMismatch, ReceiptStale, RevisionMismatch, SessionExpired, SubscriptionNotFound, TopicFull,
};
use coracle_api::{Deleted, Entry, HoldFrame, KvHistory, KvListV2, Put, Txn, TxnResult};
use schemars::JsonSchema;

use crate::handlers::{keys, txn};
use crate::routes::endpoint::{Endpoint, ResponseContent, RouteGroup, delete, get, head, post, put};
use crate::routes::params::{
    COMMENT, CONTAINS, CURSOR, IF_ABSENT, IF_MATCH, IF_NONE_MATCH, LIMIT, ParamKind, ParamSpec, REVISION,
};

const KEY: ParamSpec = ParamSpec::new("key", ParamKind::Text(1, 512))
    .description(
        "The key, which may contain slashes. If it cannot be written in a URL path, use `/v1/kv?key=`.",
    )
    .in_path();
const EXACT: ParamSpec = ParamSpec::new("key", ParamKind::Text(1, 512))
    .description("Selects a single key. Use it for keys that cannot be written in a URL path.");
/// A key that is read or deleted. It has no length limit, because etcd clients can create longer keys.
const ANY_KEY: ParamSpec = ParamSpec { kind: ParamKind::Text(1, usize::MAX), ..KEY };
const ANY_EXACT: ParamSpec = ParamSpec { kind: ANY_KEY.kind, ..EXACT };
const RETURN: ParamSpec = ParamSpec::word("return", &["previous", "none"])
    .description("`previous` includes the key's previous value in the response.");
const PREFIX: ParamSpec =
    ParamSpec::text("prefix").description("Select the keys that start with this prefix.").example("app/");
const RANGE: &[ParamSpec] = &[
    ParamSpec::text("start").description("Start of the key range, inclusive.").example("a"),
    ParamSpec::text("end").description("End of the key range, exclusive.").example("b"),
];

/// A page of keys, one entry with `key=`, or a key's versions with `history=true`.
#[derive(JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
#[allow(dead_code, reason = "for its schema only")]
enum Listed {
    List(KvListV2),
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

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Keys",
        description: "The key-value store: read, write, list and watch keys, run transactions, and stream all changes.",
        rows: rows().into_iter().chain(super::events::rows()).collect(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/kv/{*key}", keys::serve).with_values().summary("Read a key.")
            .description("Returns the value as it was stored. With `format=json`, returns an entry with the value and its metadata.")
            .params(&[ANY_KEY, REVISION, IF_MATCH, IF_NONE_MATCH, HISTORY]).formats(&["raw"]).with_long_poll().params(&[HISTORY_LIMIT, CURSOR.requires("history=true")]).with_watch::<Entry>()
            .response_with(200, ResponseContent::Value).responses::<One>(200).problems(&[KeyNotFound, Compacted, RevisionMismatch]),
        head("/v1/kv/{*key}", keys::serve).summary("Read a key's metadata as headers.")
            .params(&[ANY_KEY, REVISION, IF_MATCH, IF_NONE_MATCH]).formats(&["raw"]).with_long_poll()
            .response_with(200, ResponseContent::None).problems(&[KeyNotFound, Compacted, RevisionMismatch]),
        put("/v1/kv/{*key}", keys::serve).with_values().summary("Write a key.")
            .description("The body is the value, and its content type is stored with it. With `hold=true`, the key exists as \
                long as the connection stays open.")
            .params(&[KEY, IF_MATCH, IF_ABSENT, RETURN, KEEP_SESSION, COMMENT]).with_lifetime().mutating().value_body()
            .responses::<Put>(200).responses::<Put>(201).streams::<HoldFrame>("hold=true").problems(&[RevisionMismatch]),
        delete("/v1/kv/{*key}", keys::serve).with_values().summary("Delete a key.")
            .params(&[ANY_KEY, IF_MATCH, IF_ABSENT, RETURN, COMMENT]).mutating()
            .responses::<Deleted>(200).problems(&[RevisionMismatch]),
        post("/v1/kv/{*key}", keys::serve).operation_id("kv.append").summary("Create a sequential key under a folder.")
            .description("The path must end with a slash. The server appends twenty digits to it.")
            .params(&[FOLDER, COMMENT]).with_lifetime().mutating().value_body()
            .responses::<Put>(201).streams::<HoldFrame>("hold=true").problems(&[MethodNotAllowed]),
        get("/v1/kv", keys::serve).with_values().summary("List keys, or read the key given in `key`.")
            .description("With `key`, this behaves like `GET /v1/kv/{key}` and does not accept the list parameters.")
            .params(&[PREFIX]).params(RANGE).params(LISTING).paginated().with_long_poll().with_watch::<Entry>()
            .responses::<Listed>(200).response_with(200, ResponseContent::Value).problems(&[KeyNotFound, RevisionMismatch]),
        put("/v1/kv", keys::serve).with_values().operation_id("kv.put_exact").summary("Write a key that cannot be written in a URL path.")
            .params(&[EXACT.required(), IF_MATCH, IF_ABSENT, RETURN, KEEP_SESSION, COMMENT]).with_lifetime().mutating().value_body()
            .responses::<Put>(200).responses::<Put>(201).streams::<HoldFrame>("hold=true").problems(&[RevisionMismatch, MethodNotAllowed]),
        delete("/v1/kv", keys::serve).with_values().operation_id("kv.delete_range").summary("Delete a range of keys, or the key given in `key`.")
            .params(&[PREFIX]).params(RANGE).params(&[ALL, ANY_EXACT, IF_MATCH.requires("key=a"), IF_ABSENT.requires("key=a"), RETURN.requires("key=a"), COMMENT]).example_query("prefix=app/").mutating()
            .responses::<Deleted>(200).problems(&[RevisionMismatch]),
        post("/v1/kv", keys::serve).operation_id("kv.append_exact").summary("Create a sequential key under a folder that cannot be written in a URL path.")
            .params(&[EXACT.required().example("jobs/"), COMMENT]).with_lifetime().mutating().value_body()
            .responses::<Put>(201).streams::<HoldFrame>("hold=true").problems(&[MethodNotAllowed]),
        post("/v1/txn", txn::run).with_values().summary("Change several keys atomically if all comparisons succeed.")
            .description("A failed comparison is not an error: `succeeded` is false, and the `else` operations are applied.")
            .params(&[COMMENT]).json_required::<Txn>().example_body(r#"{"then":[{"op":"get","key":"a"}]}"#).problems(&[QueueKindMismatch, SubscriptionNotFound]).mutating().responses::<TxnResult>(200)
            .problems(&[DuplicateKey, SessionExpired, NotHolder, NotLeader, OutOfRange, QueueFull, ReceiptStale, TopicFull]),
    ]
}

const FOLDER: ParamSpec = ParamSpec::new("key", ParamKind::Text(1, 512))
    .description("The folder, which must end with a slash.")
    .in_path()
    .example("jobs/");
const KEEP_SESSION: ParamSpec =
    ParamSpec::flag("keep_session").description("Keep the key attached to its current session.");
const HISTORY: ParamSpec = ParamSpec::flag("history").description("Return the key's retained versions.");
const HISTORY_LIMIT: ParamSpec =
    LIMIT.description("Return at most this many of the latest versions.").requires("history=true");
const ALL: ParamSpec =
    ParamSpec::flag("all").description("Confirms that an empty prefix should delete every key.");
const LISTING: &[ParamSpec] = &[
    ParamSpec::flag("keys_only").description("Omit the values, and return their `size`."),
    CONTAINS.description(
        "Include only keys that contain this text, ignoring case. A filtered page can be short or empty, so follow \
            `next_cursor` until it is null. Not for a watch.",
    ),
    ParamSpec::flag("count_only").description("Return only the number of keys. With `contains`, a count that has a `next_cursor` is partial."),
    ParamSpec::text("delimiter")
        .description("Group keys that are equal up to the next delimiter into one folder in `prefixes`.")
        .example("/"),
    ParamSpec::word("order", &["asc", "desc"]).description("Sort order by key."),
    ANY_EXACT,
    HISTORY.requires("key=a"),
    IF_MATCH.requires("key=a"),
    IF_NONE_MATCH.requires("key=a"),
];
