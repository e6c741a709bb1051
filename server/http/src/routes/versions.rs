//! The routes for key versions.

use coracle_api::CodeV2::{AlreadyExists, Compacted, CursorExpired, EpochChanged, RevisionMismatch};
use coracle_api::{Deleted, KeyDiff, KeyVersions, RolledBack, VersionPolicies, VersionPolicy};
use coracle_app::auth::audit::Audit;
use coracle_store::limits;

use crate::handlers::versions::{self, KEEP_DELETED_MAX, KEEP_DELETED_MIN};
use crate::routes::endpoint::{Endpoint, RouteGroup, delete, get, post, put};
use crate::routes::params::{COMMENT, CURSOR, LIMIT, ParamKind, ParamSpec};

const PREFIX: ParamSpec = ParamSpec::new("prefix", ParamKind::Text(0, limits::KEY_BYTES)).example("config/");
const POLICY: ParamSpec =
    PREFIX.description("The versioned prefix. An empty one covers all keys.").required();
const SCOPE: &[ParamSpec] = &[
    ParamSpec::new("key", ParamKind::Text(1, usize::MAX))
        .description("Select one key. Exactly one of `key` and `prefix` is required.")
        .example("config/a"),
    PREFIX.description(
        "Select the keys that start with this prefix, which must lie within one versioned prefix.",
    ),
];
const KEEP: &[ParamSpec] = &[
    ParamSpec::new("keep", ParamKind::Number(1, limits::KEY_VERSIONS))
        .description("The number of versions per key, including the current one. The default is 20."),
    ParamSpec::duration("keep_deleted", KEEP_DELETED_MIN, KEEP_DELETED_MAX)
        .description("How long a deleted key keeps its versions. The default is 30 days."),
];
const LISTING: &[ParamSpec] = &[
    ParamSpec::number("revision", 0).description("Start with the versions at or before this revision."),
    ParamSpec::flag("keys_only").description("Omit the values."),
    LIMIT,
    CURSOR,
];
const COMPARED: &[ParamSpec] = &[
    ParamSpec::number("from", 0).description("The revision to compare.").required(),
    ParamSpec::number("to", 0)
        .description("The revision to compare it with. The default is the current one."),
    LIMIT,
    CURSOR,
];
const ROLLBACK: &[ParamSpec] = &[
    ParamSpec::number("revision", 0).description("The revision whose state is restored.").required(),
    ParamSpec::number("if_unchanged_since", 0)
        .description("Fail if a selected key has changed after this revision, such as the `to` of a diff."),
    COMMENT,
];

pub fn group() -> RouteGroup {
    RouteGroup {
        name: "Versions",
        description: "The last versions of the keys under a versioned prefix: list and compare them, and roll back.",
        rows: rows(),
    }
}

#[rustfmt::skip]
fn rows() -> Vec<Endpoint> {
    vec![
        get("/v1/versions", versions::list).with_values().operation_id("versions.list").summary("List the versions of a key or a prefix, newest first.")
            .params(SCOPE).params(LISTING).example_query("prefix=config/").with_consistency().responses::<KeyVersions>(200).problems(&[CursorExpired]),
        delete("/v1/versions", versions::purge).audited(Audit::InFile).operation_id("versions.purge").summary("Remove all versions of a key or a prefix except the current ones.")
            .description("Requires `purge` on the keys. The history keeps the old values until it is compacted.")
            .params(SCOPE).example_query("prefix=config/").mutating().responses::<Deleted>(200),
        get("/v1/versions/diff", versions::diff).with_values().operation_id("versions.diff").summary("List the keys that differ between two revisions.")
            .params(SCOPE).params(COMPARED).example_query("prefix=config/").with_consistency().responses::<KeyDiff>(200)
            .problems(&[Compacted, CursorExpired, EpochChanged]),
        post("/v1/versions/rollback", versions::rollback).audited(Audit::InFile).operation_id("versions.rollback").summary("Restore a key or a prefix to its state at a revision, atomically.")
            .description("The rollback is a new write. It deletes the keys that were created since, and leaves keys with a session alone.")
            .params(SCOPE).params(ROLLBACK).example_query("prefix=config/").mutating().responses::<RolledBack>(200)
            .problems(&[Compacted, EpochChanged, RevisionMismatch]),
        get("/v1/versions/policies", versions::policies).operation_id("versions.policies").summary("List the versioned prefixes.")
            .with_consistency().responses::<VersionPolicies>(200),
        put("/v1/versions/policies", versions::set_policy).audited(Audit::InFile).operation_id("versions.set_policy").summary("Keep the last versions of each key under a prefix.")
            .description("Requires `configure` on the prefix. Versioned prefixes must not overlap.")
            .params(&[POLICY]).params(KEEP).mutating().responses::<VersionPolicy>(200).problems(&[AlreadyExists]),
        delete("/v1/versions/policies", versions::delete_policy).audited(Audit::InFile).operation_id("versions.delete_policy").summary("Stop keeping versions under a prefix, and remove them.")
            .description("Requires `configure` on the prefix. The keys themselves stay.")
            .params(&[POLICY]).mutating().responses::<Deleted>(200),
    ]
}
