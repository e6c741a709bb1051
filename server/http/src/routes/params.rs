//! Defines parameters with their types and bounds, and lists those that several endpoints share. The OpenAPI document
//! and its tests both use them.

use coracle_api::Span;
use coracle_store::limits;

use crate::handlers::shared::list::ITEMS_MAX;
use crate::request::call::WAIT_MAX;

/// Where a parameter is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParamLocation {
    Query,
    Path,
}

/// The type and bounds of a parameter.
#[derive(Debug, Clone, Copy)]
pub enum ParamKind {
    /// Text with a minimum and a maximum length in bytes.
    Text(usize, usize),
    /// A name: one path segment, 1 to 512 bytes, no control characters.
    Name,
    Flag,
    /// An unsigned integer with a minimum and a maximum.
    Number(u64, u64),
    Duration(Span, Span),
    Word(&'static [&'static str]),
    /// A signed integer with a minimum and a maximum.
    Integer(i64, i64),
    Session,
    /// A resource type that has events.
    ResourceType,
    /// Text that matches a regular expression.
    Pattern(&'static str),
}

/// The description of one parameter.
#[derive(Debug, Clone, Copy)]
pub struct ParamSpec {
    pub name: &'static str,
    pub location: ParamLocation,
    pub kind: ParamKind,
    pub description: &'static str,
    pub required: bool,
    pub repeats: bool,
    /// The name of the equivalent header, and an example value for it.
    pub header: Option<(&'static str, &'static str)>,
    /// Another parameter that this one requires, such as `watch=true`.
    pub requires: &'static str,
    /// A valid value, for documentation and tests. If empty, one is derived from the kind.
    pub example: &'static str,
}

impl ParamSpec {
    pub const fn new(name: &'static str, kind: ParamKind) -> Self {
        Self {
            name,
            location: ParamLocation::Query,
            kind,
            description: "",
            required: false,
            repeats: false,
            header: None,
            requires: "",
            example: "",
        }
    }

    pub const fn flag(name: &'static str) -> Self {
        Self::new(name, ParamKind::Flag)
    }

    pub const fn text(name: &'static str) -> Self {
        Self::new(name, ParamKind::Text(0, usize::MAX))
    }

    pub const fn name(name: &'static str) -> Self {
        Self::new(name, ParamKind::Name)
    }

    /// An unsigned integer of at least `min`.
    pub const fn number(name: &'static str, min: u64) -> Self {
        Self::new(name, ParamKind::Number(min, u64::MAX))
    }

    pub const fn integer(name: &'static str, min: i64, max: i64) -> Self {
        Self::new(name, ParamKind::Integer(min, max))
    }

    pub const fn duration(name: &'static str, min: Span, max: Span) -> Self {
        Self::new(name, ParamKind::Duration(min, max))
    }

    pub const fn word(name: &'static str, words: &'static [&'static str]) -> Self {
        Self::new(name, ParamKind::Word(words))
    }

    pub const fn session(name: &'static str) -> Self {
        Self::new(name, ParamKind::Session)
    }

    pub const fn description(mut self, description: &'static str) -> Self {
        self.description = description;
        self
    }

    pub const fn required(mut self) -> Self {
        self.required = true;
        self
    }

    pub const fn repeats(mut self) -> Self {
        self.repeats = true;
        self
    }

    pub const fn in_path(mut self) -> Self {
        self.location = ParamLocation::Path;
        self.required = true;
        self
    }

    pub const fn header(mut self, header: &'static str, form: &'static str) -> Self {
        self.header = Some((header, form));
        self
    }

    pub const fn requires(mut self, with: &'static str) -> Self {
        self.requires = with;
        self
    }

    pub const fn example(mut self, example: &'static str) -> Self {
        self.example = example;
        self
    }
}

const SECOND: Span = Span::from_millis_saturating(1000);
const TTL_MIN: Span = Span::from_millis_saturating(*limits::TTL_MS.start());
const TTL_MAX: Span = Span::from_millis_saturating(*limits::TTL_MS.end());

pub const WAIT: ParamSpec = ParamSpec::duration("wait", Span::ZERO, WAIT_MAX)
    .description("How long to wait for a change or a grant before responding.")
    .header("Prefer", "wait=2");

/// The consistency parameters of a read.
pub const READ: &[ParamSpec] = &[
    ParamSpec::word("consistency", &["linearizable", "stale"])
        .description("`stale` reads this node's local state without contacting the leader."),
    ParamSpec::duration("max_stale", Span::ZERO, Span::MAX)
        .description(
            "Maximum age of a stale read. If the node's state is older, the read is linearizable instead.",
        )
        .requires("consistency=stale"),
    ParamSpec::number("min_revision", 0).description("Wait until this node has applied this revision."),
];

/// The parameters of a long poll.
pub const LONG_POLL: &[ParamSpec] = &[
    WAIT,
    ParamSpec::number("after", 0)
        .description("The last revision seen. The response is sent as soon as there is a newer change, or is 304 on timeout.")
        .requires("wait=0"),
];

pub const WATCH: ParamSpec = ParamSpec::flag("watch").description(
    "Respond with a stream of frames. The header `Accept: text/event-stream` has the same effect.",
);
/// `after` for an endpoint that supports watches.
pub const WATCH_AFTER: ParamSpec = ParamSpec::number("after", 0)
    .description("The last revision seen. The stream starts after it.")
    .header("Last-Event-ID", "41")
    .requires("watch=true");
/// `after` for an endpoint that supports both long polls and watches.
pub const POLL_OR_WATCH_AFTER: ParamSpec = ParamSpec::number("after", 0)
    .description(
        "The last revision seen. With `wait`, the response is sent as soon as there is a newer change, or is \
            304 on timeout. With `watch=true`, the stream starts after it.",
    )
    .header("Last-Event-ID", "41")
    .requires("wait=0");

/// The parameters of a watch.
pub const WATCH_PARAMS: &[ParamSpec] = &[
    WATCH_AFTER,
    ParamSpec::flag("initial").description("`false` omits the initial snapshot.").requires("watch=true"),
    ParamSpec::duration("heartbeat", SECOND, WAIT_MAX)
        .description("The longest silence before the server sends a `progress` frame.")
        .requires("watch=true"),
    ParamSpec::word("on_gap", &["snapshot", "error"])
        .description(
            "What to do if `after` is compacted. `error` returns 410. `snapshot` sends a `gap` frame and a \
            snapshot, even if `after` is from before a restore.",
        )
        .requires("watch=true"),
    ParamSpec::number("limit", 1)
        .description("End the stream after this many frames.")
        .requires("watch=true"),
];

pub const LIMIT: ParamSpec = ParamSpec::new("limit", ParamKind::Number(1, ITEMS_MAX))
    .description("Maximum number of items in a page. Defaults to 100.");
pub const PAGE_OR_WATCH_LIMIT: ParamSpec = ParamSpec::number("limit", 1).description(
    "Maximum number of items in a page, from 1 to 1000. Defaults to 100. For a watch, the number of \
        frames after which the stream ends.",
);
pub const REVISION: ParamSpec =
    ParamSpec::number("revision", 0).description("Read the state as of this revision.");
pub const CURSOR: ParamSpec =
    ParamSpec::text("cursor").description("The `next_cursor` of the previous page.");

pub const ON_DISCONNECT: ParamSpec = ParamSpec::word("on_disconnect", &["grace", "expire"])
    .description("`expire` ends the session as soon as the connection closes, instead of after its TTL.")
    .requires("hold=true");
pub const SESSION: ParamSpec =
    ParamSpec::session("session").description("The session that holds the claim.").required();

pub const TTL: ParamSpec = ParamSpec::duration("ttl", TTL_MIN, TTL_MAX)
    .description("Attach to a new private session with this TTL.");
pub const HOLD: ParamSpec =
    ParamSpec::flag("hold").description("Respond with a stream that keeps the session alive while the connection is open, and for one TTL after that.");

/// The parameters that set the lifetime of a claim.
pub const LIFETIME: &[ParamSpec] = &[
    ParamSpec::session("session")
        .description("Attach to this session. An alternative to `ttl` and `hold=true`."),
    TTL,
    HOLD,
    ON_DISCONNECT,
];

pub const KEEP: ParamSpec =
    ParamSpec::flag("keep").description("If the wait times out, return 202 and keep the position in the wait queue, instead of returning 409.").requires("ttl=1m");
pub const NOTE: ParamSpec = ParamSpec::new("note", ParamKind::Text(0, limits::NAME_BYTES))
    .description("Free-form description of this claim, visible to clients that inspect the object.");
pub const COMMENT: ParamSpec = ParamSpec::new("comment", ParamKind::Text(0, limits::COMMENT_BYTES))
    .description("Why the change is made. It is stored with the versions of keys under a versioned prefix, and nowhere else.");
pub const OWNER: ParamSpec = ParamSpec::new("owner", ParamKind::Text(0, limits::NAME_BYTES))
    .description("Human-readable name of the client.");
pub const MERGE: ParamSpec = ParamSpec::flag("merge")
    .description("Keep the values that omitted settings had when the request arrived. Otherwise they are reset to their defaults.");
pub const REASON: ParamSpec = ParamSpec::new("reason", ParamKind::Text(0, limits::NAME_BYTES))
    .description("Free-form explanation, which is included in the events.")
    .example("stuck");
pub const TO: ParamSpec = ParamSpec::session("to").description("The session to transfer to.").required();
pub const RECEIVER: ParamSpec =
    ParamSpec::session("session").description("The session that received the messages.").required();
pub const VALUES: ParamSpec = ParamSpec::word("values", &["base64"])
    .description("Return every stored value in `value_base64`, never in `value`. This preserves its exact bytes in any JSON parser.")
    .header("Coracle-Values", "base64");
pub const PREFIX: ParamSpec =
    ParamSpec::text("prefix").description("Include only names that start with this prefix.").example("app/");
pub const CONTAINS: ParamSpec = ParamSpec::new("contains", ParamKind::Text(0, limits::NAME_BYTES))
    .description(
        "Include only names that contain this text, ignoring case. A filtered page can be short or empty, so follow \
            `next_cursor` until it is null. Not for a watch.",
    )
    .example("deploy");
pub const COUNT_ONLY: ParamSpec = ParamSpec::flag("count_only").description(
    "Return `count` instead of the items. If there is a `next_cursor`, the count is partial: add the counts of the \
        following pages. Not for a watch.",
);
/// Confirms a bulk delete with an empty prefix.
pub const ALL: ParamSpec =
    ParamSpec::flag("all").description("Confirms that an empty prefix should delete all objects.");

/// Conditions on the revision of one object.
pub const IF_MATCH: ParamSpec =
    ParamSpec::new("if_match", ParamKind::Pattern(r#"^(\*|(W/)?"?[0-9]+"?(, *(W/)?"?[0-9]+"?)*)$"#))
        .description("Proceed only if the object is at this revision. `*` requires only that it exists.")
        .header("If-Match", "\"41\"")
        .example("*");
pub const IF_NONE_MATCH: ParamSpec =
    ParamSpec::new("if_none_match", ParamKind::Pattern(r#"^(\*|(W/)?"?[0-9]+"?(, *(W/)?"?[0-9]+"?)*)$"#))
        .description("Return 304 if the key is still at this revision.")
        .header("If-None-Match", "\"41\"")
        .example("0");
pub const IF_ABSENT: ParamSpec = ParamSpec::word("if_none_match", &["*"])
    .description("With `*`, proceed only if the object does not exist.")
    .header("If-None-Match", "*");

/// The parameters that every write accepts.
pub const WRITE: &[ParamSpec] = &[
    ParamSpec::new("if_held", ParamKind::Pattern("^[a-z]+/.+; *token=\"?[0-9]+\"?$"))
        .description("Apply the write only if this claim is still held, written as `locks/NAME; token=N`. Can be repeated.")
        .repeats()
        .header("If-Held", "locks/deploy; token=811")
        .example("locks/deploy; token=811"),
    ParamSpec::new("idempotency_key", ParamKind::Text(1, limits::IDEMPOTENCY_KEY_BYTES))
        .description("A unique ID for this request. For one hour, a retry with the same ID returns the first result.")
        .header("Idempotency-Key", "4f2a"),
];

pub const CLAIM_NAME: ParamSpec = ParamSpec::new("claim", ParamKind::Pattern("^[!-~]{1,255}$"))
    .description("A name for this claim, such as a UUID. Use the same name from the first request until the release. Requires `session`.")
    .header("Coracle-Claim", "7c1e")
    .requires("session=7587d8aa00000001")
    .example("7c1e");

/// The parameters that identify a hold: its session and, optionally, its fencing token.
pub const CLAIM: &[ParamSpec] =
    &[SESSION, ParamSpec::number("token", 1).description("Proceed only if the hold has this fencing token.")];

/// A session in the path.
pub const SESSION_ID: ParamSpec = ParamSpec::session("id").description("The session's ID.").in_path();
