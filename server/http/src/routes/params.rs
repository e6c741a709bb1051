//! Defines parameters with their types and bounds, and lists those that several endpoints share. The OpenAPI document
//! and its tests both use them.

use coracle_api::Span;
use coracle_store::limits;

use crate::ask::call::WAIT_MAX;
use crate::forms::list::ITEMS_MAX;

/// Where a parameter is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Where {
    Query,
    Path,
}

/// The type and bounds of a parameter.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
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
    Family,
    /// Text that matches a regular expression.
    Pattern(&'static str),
}

/// The description of one parameter.
#[derive(Debug, Clone, Copy)]
pub struct Param {
    pub name: &'static str,
    pub place: Where,
    pub kind: Kind,
    pub says: &'static str,
    pub required: bool,
    pub repeats: bool,
    /// The name of the equivalent header, and an example value for it.
    pub twin: Option<(&'static str, &'static str)>,
    /// Another parameter that this one requires, such as `watch=true`.
    pub with: &'static str,
    /// A valid value, for documentation and tests. If empty, one is derived from the kind.
    pub example: &'static str,
}

impl Param {
    pub const fn new(name: &'static str, kind: Kind) -> Self {
        Self {
            name,
            place: Where::Query,
            kind,
            says: "",
            required: false,
            repeats: false,
            twin: None,
            with: "",
            example: "",
        }
    }

    pub const fn flag(name: &'static str) -> Self {
        Self::new(name, Kind::Flag)
    }

    pub const fn text(name: &'static str) -> Self {
        Self::new(name, Kind::Text(0, usize::MAX))
    }

    pub const fn name(name: &'static str) -> Self {
        Self::new(name, Kind::Name)
    }

    /// An unsigned integer of at least `min`.
    pub const fn number(name: &'static str, min: u64) -> Self {
        Self::new(name, Kind::Number(min, u64::MAX))
    }

    pub const fn integer(name: &'static str, min: i64, max: i64) -> Self {
        Self::new(name, Kind::Integer(min, max))
    }

    pub const fn duration(name: &'static str, min: Span, max: Span) -> Self {
        Self::new(name, Kind::Duration(min, max))
    }

    pub const fn word(name: &'static str, words: &'static [&'static str]) -> Self {
        Self::new(name, Kind::Word(words))
    }

    pub const fn session(name: &'static str) -> Self {
        Self::new(name, Kind::Session)
    }

    pub const fn says(mut self, says: &'static str) -> Self {
        self.says = says;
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
        self.place = Where::Path;
        self.required = true;
        self
    }

    pub const fn twin(mut self, header: &'static str, form: &'static str) -> Self {
        self.twin = Some((header, form));
        self
    }

    pub const fn with(mut self, with: &'static str) -> Self {
        self.with = with;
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

pub const WAIT: Param = Param::duration("wait", Span::ZERO, WAIT_MAX)
    .says("How long to wait for a change or a grant before responding.")
    .twin("Prefer", "wait=2");

/// The consistency parameters of a read.
pub const READ: &[Param] = &[
    Param::word("consistency", &["linearizable", "stale"])
        .says("`stale` reads this node's local state without contacting the leader."),
    Param::duration("max_stale", Span::ZERO, Span::MAX)
        .says("Maximum age of a stale read. If the node's state is older, the read is linearizable instead.")
        .with("consistency=stale"),
    Param::number("min_revision", 0).says("Wait until this node has applied this revision."),
];

/// The parameters of a long poll.
pub const LONG_POLL: &[Param] = &[
    WAIT,
    Param::number("after", 0)
        .says("The last revision seen. The response is sent as soon as there is a newer change, or is 304 on timeout.")
        .with("wait=0"),
];

pub const WATCH: Param = Param::flag("watch")
    .says("Respond with a stream of frames. The header `Accept: text/event-stream` has the same effect.");
/// `after` for an endpoint that supports watches.
pub const AFTER_FRAMES: Param = Param::number("after", 0)
    .says("The last revision seen. The stream starts after it.")
    .twin("Last-Event-ID", "41")
    .with("watch=true");
/// `after` for an endpoint that supports both long polls and watches.
pub const AFTER_OF_BOTH: Param = Param::number("after", 0)
    .says(
        "The last revision seen. With `wait`, the response is sent as soon as there is a newer change, or is \
            304 on timeout. With `watch=true`, the stream starts after it.",
    )
    .twin("Last-Event-ID", "41")
    .with("wait=0");

/// The parameters of a watch.
pub const WATCHING: &[Param] = &[
    AFTER_FRAMES,
    Param::flag("initial").says("`false` omits the initial snapshot.").with("watch=true"),
    Param::duration("heartbeat", SECOND, WAIT_MAX)
        .says("The longest silence before the server sends a `progress` frame.")
        .with("watch=true"),
    Param::word("on_gap", &["snapshot", "error"])
        .says(
            "What to do if `after` is compacted. `error` returns 410. `snapshot` sends a `gap` frame and a \
            snapshot, even if `after` is from before a restore.",
        )
        .with("watch=true"),
    Param::number("limit", 1).says("End the stream after this many frames.").with("watch=true"),
];

pub const LIMIT: Param = Param::new("limit", Kind::Number(1, ITEMS_MAX))
    .says("Maximum number of items in a page. Defaults to 100.");
pub const LIMIT_OF_BOTH: Param = Param::number("limit", 1).says(
    "Maximum number of items in a page, from 1 to 1000. Defaults to 100. For a watch, the number of \
        frames after which the stream ends.",
);
pub const REVISION: Param = Param::number("revision", 0).says("Read the state as of this revision.");
pub const CURSOR: Param = Param::text("cursor").says("The `next_cursor` of the previous page.");

pub const ON_DISCONNECT: Param = Param::word("on_disconnect", &["grace", "expire"])
    .says("`expire` ends the session as soon as the connection closes, instead of after its TTL.")
    .with("hold=true");
pub const SESSION: Param = Param::session("session").says("The session that holds the claim.").required();

pub const TTL: Param =
    Param::duration("ttl", TTL_MIN, TTL_MAX).says("Attach to a new private session with this TTL.");
pub const HOLD: Param =
    Param::flag("hold").says("Respond with a stream that keeps the session alive while the connection is open, and for one TTL after that.");

/// The parameters that set the lifetime of a claim.
pub const TRIO: &[Param] = &[
    Param::session("session").says("Attach to this session. An alternative to `ttl` and `hold=true`."),
    TTL,
    HOLD,
    ON_DISCONNECT,
];

pub const KEEP: Param =
    Param::flag("keep").says("If the wait times out, return 202 and keep the position in the wait queue, instead of returning 409.").with("ttl=1m");
pub const NOTE: Param = Param::new("note", Kind::Text(0, limits::NAME_BYTES))
    .says("Free-form description of this claim, visible to clients that inspect the object.");
pub const OWNER: Param =
    Param::new("owner", Kind::Text(0, limits::NAME_BYTES)).says("Human-readable name of the client.");
pub const MERGE: Param = Param::flag("merge")
    .says("Keep the values that omitted settings had when the request arrived. Otherwise they are reset to their defaults.");
pub const REASON: Param = Param::new("reason", Kind::Text(0, limits::NAME_BYTES))
    .says("Free-form explanation, which is included in the events.")
    .example("stuck");
pub const TO: Param = Param::session("to").says("The session to transfer to.").required();
pub const PREFIX: Param =
    Param::text("prefix").says("Include only names that start with this prefix.").example("app/");
/// Confirms a bulk delete with an empty prefix.
pub const ALL: Param = Param::flag("all").says("Confirms that an empty prefix should delete all objects.");

/// Conditions on the revision of one object.
pub const IF_MATCH: Param =
    Param::new("if_match", Kind::Pattern(r#"^(\*|(W/)?"?[0-9]+"?(, *(W/)?"?[0-9]+"?)*)$"#))
        .says("Proceed only if the object is at this revision. `*` requires only that it exists.")
        .twin("If-Match", "\"41\"")
        .example("*");
pub const IF_NONE_MATCH: Param =
    Param::new("if_none_match", Kind::Pattern(r#"^(\*|(W/)?"?[0-9]+"?(, *(W/)?"?[0-9]+"?)*)$"#))
        .says("Return 304 if the key is still at this revision.")
        .twin("If-None-Match", "\"41\"")
        .example("0");
pub const IF_ABSENT: Param = Param::word("if_none_match", &["*"])
    .says("With `*`, proceed only if the object does not exist.")
    .twin("If-None-Match", "*");

/// The parameters that every write accepts.
pub const CHANGE: &[Param] = &[
    Param::new("if_held", Kind::Pattern("^[a-z]+/.+; *token=\"?[0-9]+\"?$"))
        .says("Apply the write only if this claim is still held, written as `locks/NAME; token=N`. Can be repeated.")
        .repeats()
        .twin("If-Held", "locks/deploy; token=811")
        .example("locks/deploy; token=811"),
    Param::new("idempotency_key", Kind::Text(1, limits::IDEMPOTENCY_KEY_BYTES))
        .says("A unique ID for this request. For one hour, a retry with the same ID returns the first result.")
        .twin("Idempotency-Key", "4f2a"),
];

pub const CLAIM_NAME: Param = Param::new("claim", Kind::Pattern("^[!-~]{1,255}$"))
    .says("A name for this claim, such as a UUID. Use the same name from the first request until the release. Requires `session`.")
    .twin("Coracle-Claim", "7c1e")
    .with("session=7587d8aa00000001")
    .example("7c1e");

/// The parameters that identify a hold: its session and, optionally, its fencing token.
pub const CLAIM: &[Param] =
    &[SESSION, Param::number("token", 1).says("Proceed only if the hold has this fencing token.")];

/// A session in the path.
pub const SESSION_ID: Param = Param::session("id").says("The session's ID.").in_path();
