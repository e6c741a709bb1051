//! Defines the permission that each route requires before its handler runs. Any path not listed here requires an
//! administrator.
//!
//! For a read, this is the only check. For a write it is the first one: the state machine also authorizes each of its
//! operations.

use coracle_recipes as recipes;
use coracle_store::ResourceType;
use coracle_store::auth::{Privilege, SessionAccess, Verb};
use http::Method;

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RoutePermission {
    Public,
    /// The request authenticates with a password in its body.
    Password,
    /// Any authenticated client. The handler or the state machine checks further permissions once it knows the names.
    Authenticated,
    /// This verb and `read`, on the object in the path or on all objects under `prefix`.
    Object(Verb, ResourceType),
    /// Only `write` on the object in the path.
    Send(ResourceType),
    /// `read` on the topic, and this verb on the subscription. `None` is for creating or changing a subscription, where
    /// the state machine determines the verb.
    Subscription(Option<Verb>),
    Session(SessionAccess),
    Cluster(Verb),
    Privilege(Privilege),
    Admin,
}

impl RoutePermission {
    pub fn of(method: &Method, path: &str) -> Self {
        let parts: Vec<_> = path.split('/').skip(1).collect();
        let method = if method == Method::HEAD { "GET" } else { method.as_str() };
        match (method, &parts[..]) {
            (
                _,
                ["" | "version" | "livez" | "readyz" | "openapi.json"]
                | ["console" | "docs" | "problems", ..],
            ) => Self::Public,
            (_, ["v1", "auth", "login" | "password"]) => Self::Password,
            ("GET", ["v1", "members", ..] | ["v1", "auth", "status"])
            | ("POST", ["v1", "locks"])
            | ("DELETE", ["v1", "sessions", _])
            | (
                _,
                ["v1", "kv" | "versions", ..]
                | ["v1", "txn" | "events" | "changes" | "history" | "attention" | "limits" | "sessions"]
                | ["v1", "auth", "me" | "logout" | "rotate"]
                | ["v1", "auth", "own-tokens", ..],
            ) => Self::Authenticated,
            ("GET", ["v1", "auth", "roles" | "users" | "tokens" | "check" | "dry-run", ..]) => {
                Self::Privilege(Privilege::ReadAccess)
            }
            ("GET", ["v1", "snapshot"]) => Self::Privilege(Privilege::Backup),
            ("POST", ["v1", "members"]) => Self::Privilege(Privilege::Join),
            ("GET", ["v1", "sessions", _]) => Self::Session(SessionAccess::Read),
            (_, ["v1", "sessions", _, "renew" | "hold"]) => Self::Session(SessionAccess::Renew),
            (_, ["metrics"] | ["v1", "cluster" | "summary"] | ["v1", "maintenance", "hash"]) => {
                Self::Cluster(Verb::Read)
            }
            (_, ["v1", "settings"] | ["v1", "maintenance", "compact"]) => Self::Cluster(Verb::Configure),
            (_, ["v1", word, rest @ ..]) => recipes::resource_type_by_name(word)
                .map_or(Self::Admin, |it| Self::in_recipe(method, it, rest)),
            _ => Self::Admin,
        }
    }

    fn in_recipe(method: &str, family: ResourceType, rest: &[&str]) -> Self {
        let verb = match (method, recipes::resource_type_name(family), rest) {
            // Whether `open` writes or configures depends on its parameters, and a redrive affects other queues.
            ("GET", ..) | (_, _, [_, "await" | "redrive"]) | (_, "queues", [_, "open"]) => Verb::Read,
            ("POST", _, [_, "messages"]) => return Self::Send(family),
            ("PUT", _, [_, "subscriptions", _]) => return Self::Subscription(None),
            ("DELETE", _, [_, "subscriptions", _]) => return Self::Subscription(Some(Verb::Purge)),
            (_, _, [_, "subscriptions", _, "seek"]) => return Self::Subscription(Some(Verb::Configure)),
            (_, _, [_, "subscriptions", ..]) => return Self::Subscription(Some(Verb::Write)),
            ("DELETE", "locks" | "semaphores", [_]) | (_, _, [_, "break"]) => Verb::Break,
            ("PUT", "counters", _) => Verb::Write,
            ("PUT", _, [_])
            | ("DELETE", "services", [_])
            | (_, "queues", [_, "close" | "flow"])
            | (_, "schedules", [_, "pause" | "resume"]) => Verb::Configure,
            ("DELETE", _, [] | [_] | [_, "messages", _]) | (_, _, [_, "purge"]) => Verb::Purge,
            _ => Verb::Write,
        };
        Self::Object(verb, family)
    }

    /// Describes the permission for the `x-right` field of the OpenAPI document.
    pub fn text(self) -> String {
        let word = |verb| format!("{verb:?}").to_lowercase();
        match self {
            Self::Public => "nothing".into(),
            Self::Password => "the password".into(),
            Self::Authenticated => {
                "authentication, and permission for each key or object in the request".into()
            }
            Self::Object(verb, family) => {
                format!("{} {}/NAME", word(verb), recipes::resource_type_name(family))
            }
            Self::Send(family) => format!("write {}/NAME", recipes::resource_type_name(family)),
            Self::Subscription(verb) => {
                let verb = verb.map_or_else(|| "write (to change one: configure)".into(), word);
                format!("read topics/TOPIC, {verb} subscriptions/TOPIC/NAME")
            }
            Self::Session(how) => {
                format!(
                    "ownership of the session, or {} sessions/OWNER",
                    if how == SessionAccess::Read { "read" } else { "write" }
                )
            }
            Self::Cluster(verb) => format!("{} cluster", word(verb)),
            Self::Privilege(it) => coracle_app::auth::rules::permission_text(&it.permission()),
            Self::Admin => "admin *".into(),
        }
    }
}
