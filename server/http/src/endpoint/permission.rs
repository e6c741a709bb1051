//! Defines the permission that an endpoint requires before its handler runs.
//!
//! For a read, this is the only check. For a write it is the first one: the state machine also authorizes each of its
//! operations.

use coracle_store::auth::{Privilege, SessionAccess, Verb};

/// The permission that a route requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    Public,
    /// The request authenticates with a password in its body.
    Password,
    /// Any authenticated client. The handler or the state machine checks further permissions once it knows the names.
    Authenticated,
    /// This verb and `read`, on the object in the path or on all objects under `prefix`.
    Object(Verb),
    /// Only `write` on the object in the path.
    Send,
    /// `read` on the topic, and this verb on the subscription. `None` is for creating or changing a subscription, where
    /// the state machine determines the verb.
    Subscription(Option<Verb>),
    Session(SessionAccess),
    Cluster(Verb),
    /// `read` on the cluster, or nothing with `--public-metrics`.
    Metrics,
    Privilege(Privilege),
    Admin,
}

#[cfg(debug_assertions)]
impl Permission {
    /// Describes the permission for the `x-right` field of the OpenAPI document.
    pub fn text(self, recipe: &str) -> String {
        let word = |verb| format!("{verb:?}").to_lowercase();
        match self {
            Self::Public => "nothing".into(),
            Self::Password => "the password".into(),
            Self::Authenticated => {
                "authentication, and permission for each key or object in the request".into()
            }
            Self::Object(verb) => format!("{} {recipe}/NAME", word(verb)),
            Self::Send => format!("write {recipe}/NAME"),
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
            Self::Metrics => "read cluster".into(),
            Self::Privilege(it) => coracle_app::auth::rules::permission_text(&it.permission()),
            Self::Admin => "admin *".into(),
        }
    }
}
