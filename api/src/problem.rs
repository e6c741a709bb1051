//! The error response of every failed request, called a *problem* (`application/problem+json`, RFC 9457).

use std::fmt;

use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};

use crate::{Effect, ErrorCode, Retry};

/// Media type of a [`Problem`].
pub const PROBLEM_JSON: &str = "application/problem+json";

/// An error response: what failed, whether the request may have been applied, and whether to retry.
///
/// Parsing is lenient. A missing or malformed field falls back to the default for the code, or for the HTTP status (see
/// [`Problem::parse`]).
#[derive(Debug, Clone, PartialEq)]
#[doc(alias("error response", "ApiError"))]
pub struct Problem {
    /// The code that identifies the error. For one that this version does not know, see [`Self::code_name`].
    pub code: ErrorCode,
    /// HTTP status, 400..=599.
    pub status: u16,
    /// A short, fixed summary of the code.
    pub title: String,
    /// Whether and how to retry.
    pub retry: Retry,
    /// Whether the request may have been applied.
    pub effect: Effect,
    /// A human-readable description, followed by the relevant values as `key=value` pairs.
    pub detail: String,
    /// `/requests/{id}`, where the ID identifies the request in the node's log.
    pub instance: Option<String>,
    /// The revision at which the request was rejected.
    pub revision: Option<u64>,
    /// Each value named in `detail` as a separate JSON field, such as `limit`, `blockers` or `current_revision`.
    pub extra: Map<String, Value>,
}

/// One invalid argument, listed in the field `errors` of an `invalid_argument` error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InvalidField {
    /// The argument's location: `query`, `header`, `path` or `body`.
    #[serde(rename = "in")]
    #[doc(alias = "location")]
    pub place: String,
    /// The argument's name.
    pub name: String,
    /// Why the argument is invalid.
    pub detail: String,
}

impl Problem {
    /// Creates a problem with the status, title, retry advice and effect of `code`.
    #[must_use]
    pub fn from_code(code: ErrorCode, detail: impl Into<String>) -> Self {
        Self {
            code,
            status: code.status(),
            title: code.title().to_owned(),
            retry: code.retry(),
            effect: code.effect(),
            detail: detail.into(),
            instance: None,
            revision: None,
            extra: Map::new(),
        }
    }

    /// Creates an `invalid_argument` problem for the argument `name`. `place` is `query`, `header`, `path` or `body`.
    #[must_use]
    pub fn invalid(place: &str, name: &str, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        let field = InvalidField { place: place.to_owned(), name: name.to_owned(), detail: detail.clone() };
        Self::from_code(ErrorCode::InvalidArgument, format!("{detail} in={place} name={name}"))
            .with("errors", vec![field])
    }

    /// Adds the extra field `name`. A value that cannot be serialized becomes `null`. The names of standard fields,
    /// such as `status`, are ignored.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Serialize) -> Self {
        if !STANDARD_FIELDS.contains(&name) {
            self.extra.insert(name.to_owned(), serde_json::to_value(value).unwrap_or(Value::Null));
        }
        self
    }

    #[must_use]
    pub fn at_revision(mut self, revision: u64) -> Self {
        self.revision = Some(revision);
        self
    }

    #[must_use]
    pub fn effect_unknown(mut self) -> Self {
        self.effect = Effect::Unknown;
        self
    }

    /// The code as the server sent it, such as `lock_held`, even if [`ErrorCode`] has no variant for it.
    /// It is `unrecognised` if the response had no code.
    #[must_use]
    pub fn code_name(&self) -> &str {
        match (self.code, self.extra.get("code")) {
            (ErrorCode::Unrecognised, Some(Value::String(name))) => name,
            (code, _) => code.as_str(),
        }
    }

    /// Returns the code that identifies the error.
    #[must_use]
    pub fn error_code(&self) -> ErrorCode {
        self.code
    }

    /// Returns the problem's `type`, such as `/problems/lock_held`.
    #[must_use]
    pub fn type_uri(&self) -> String {
        format!("/problems/{}", self.code_name())
    }

    /// Parses the body of an error response. A body that is not a problem, such as a proxy's error page or an empty
    /// body, becomes [`ErrorCode::Unrecognised`] with the first 200 characters of the body in `detail`.
    #[must_use]
    pub fn parse(status: u16, body: &[u8]) -> Self {
        if let Ok(fields) = serde_json::from_slice::<Map<String, Value>>(body)
            && fields.contains_key("code")
        {
            return Self::from_fields(status, fields);
        }
        let text: String = String::from_utf8_lossy(body).chars().take(200).collect();
        let mut problem = Self::from_code(ErrorCode::Unrecognised, format!("status={status} body={text:?}"));
        problem.status = status;
        (problem.retry, problem.effect) = implied_by_status(status);
        problem
    }

    fn from_fields(status: u16, mut fields: Map<String, Value>) -> Self {
        let named = fields.get("code").and_then(Value::as_str).unwrap_or_default().to_owned();
        let code = named.parse().unwrap_or(ErrorCode::Unrecognised);
        let mut problem = Self::from_code(code, "");
        problem.status =
            fields.get("status").and_then(Value::as_u64).and_then(|s| s.try_into().ok()).unwrap_or(status);
        if code == ErrorCode::Unrecognised {
            (problem.retry, problem.effect) = implied_by_status(problem.status);
        }

        let mut text = |name: &str| match fields.remove(name) {
            Some(Value::String(text)) => Some(text),
            _ => None,
        };
        problem.title = text("title").unwrap_or(problem.title);
        problem.detail = text("detail").unwrap_or_default();
        problem.instance = text("instance");

        problem.revision = fields.get("revision").and_then(Value::as_u64);
        problem.retry =
            fields.remove("retry").and_then(|v| serde_json::from_value(v).ok()).unwrap_or(problem.retry);
        problem.effect =
            fields.remove("effect").and_then(|v| serde_json::from_value(v).ok()).unwrap_or(problem.effect);

        // Keep an unknown code among the extra fields, where `code_name` finds it.
        fields.retain(|name, _| {
            !STANDARD_FIELDS.contains(&name.as_str()) || (name == "code" && code == ErrorCode::Unrecognised)
        });
        problem.extra = fields;
        problem
    }
}

const STANDARD_FIELDS: [&str; 9] =
    ["type", "title", "status", "code", "retry", "effect", "detail", "instance", "revision"];

/// Infers the retry advice and effect of a response without a known code. With 502 to 504, a proxy reports that the
/// node behind it failed, possibly after applying the request.
fn implied_by_status(status: u16) -> (Retry, Effect) {
    match status {
        429 => (Retry::SameRequest, Effect::None),
        502..=504 => (Retry::OtherNode, Effect::Unknown),
        400..500 => (Retry::Never, Effect::None),
        _ => (Retry::Never, Effect::Unknown),
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let named = self.code_name();
        if self.detail.is_empty() {
            write!(f, "{named}: {}", self.title)
        } else {
            write!(f, "{named}: {}", self.detail)
        }
    }
}

impl std::error::Error for Problem {}

impl Serialize for Problem {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("type", &self.type_uri())?;
        map.serialize_entry("title", &self.title)?;
        map.serialize_entry("status", &self.status)?;
        map.serialize_entry("code", self.code_name())?;
        map.serialize_entry("retry", &self.retry)?;
        map.serialize_entry("effect", &self.effect)?;
        map.serialize_entry("detail", &self.detail)?;

        if let Some(instance) = &self.instance {
            map.serialize_entry("instance", instance)?;
        }
        if let Some(revision) = self.revision {
            map.serialize_entry("revision", &revision)?;
        }
        for (name, value) in self.extra.iter().filter(|(name, _)| !STANDARD_FIELDS.contains(&name.as_str())) {
            map.serialize_entry(name, value)?;
        }

        map.end()
    }
}

impl<'de> Deserialize<'de> for Problem {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::from_fields(500, Map::deserialize(deserializer)?))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn serializes_all_fields_in_order() {
        let mut problem =
            Problem::from_code(ErrorCode::LockHeld, "lock=deploy held by ci-7 for 41s, 2 waiting")
                .at_revision(842)
                .with("position", 3)
                .with("status", "a standard member cannot be smuggled in");
        problem.instance = Some("/requests/01J".into());
        assert_eq!(
            serde_json::to_string(&problem).unwrap(),
            r#"{"type":"/problems/lock_held","title":"Lock is not free","status":409,"code":"lock_held","retry":"after_change","effect":"none","detail":"lock=deploy held by ci-7 for 41s, 2 waiting","instance":"/requests/01J","revision":842,"position":3}"#
        );
        let body = serde_json::to_vec(&problem).unwrap();
        assert_eq!(Problem::parse(409, &body), problem);
        assert_eq!(problem.to_string(), "lock_held: lock=deploy held by ci-7 for 41s, 2 waiting");
    }

    #[test]
    fn invalid_argument_names_its_location() {
        let problem = Problem::invalid("query", "wait", "longer than 10m");
        assert_eq!(problem.detail, "longer than 10m in=query name=wait");
        assert_eq!(problem.extra["errors"], json!([{"in":"query","name":"wait","detail":"longer than 10m"}]));
    }

    /// New codes reach callers as `Unrecognised`, so nothing else about them may be lost.
    #[test]
    fn an_unknown_code_survives_parsing_and_serializing() {
        let body = r#"{"type":"/problems/of_the_future","title":"New","status":409,"code":"of_the_future","retry":"other_node","effect":"unknown","detail":"x=1","x":1}"#;
        let problem = Problem::parse(409, body.as_bytes());
        assert_eq!((problem.code, problem.code_name()), (ErrorCode::Unrecognised, "of_the_future"));
        assert_eq!((problem.status, problem.retry, problem.effect), (409, Retry::OtherNode, Effect::Unknown));
        assert_eq!(serde_json::to_string(&problem).unwrap(), body);

        assert_eq!(Problem::from_code(ErrorCode::LockHeld, "").code_name(), "lock_held");
        assert_eq!(Problem::parse(502, br#"{"code":7}"#).code_name(), "unrecognised");
    }

    #[test]
    fn parses_leniently() {
        let newer = Problem::parse(409, br#"{"code":"of_the_future","detail":"x=1","shade":"blue"}"#);
        assert_eq!((newer.code, newer.status, newer.retry), (ErrorCode::Unrecognised, 409, Retry::Never));
        assert_eq!(newer.extra["shade"], json!("blue"));
        assert_eq!(newer.to_string(), "of_the_future: x=1");

        let odd = Problem::parse(409, br#"{"code":"lock_held","retry":7,"title":null,"revision":"x"}"#);
        assert_eq!(
            (odd.code, odd.retry, odd.title.as_str()),
            (ErrorCode::LockHeld, Retry::AfterChange, "Lock is not free")
        );

        let proxy = Problem::parse(502, b"<html>Bad Gateway</html>");
        assert_eq!(
            (proxy.code, proxy.retry, proxy.effect),
            (ErrorCode::Unrecognised, Retry::OtherNode, Effect::Unknown)
        );
        assert_eq!(proxy.detail, r#"status=502 body="<html>Bad Gateway</html>""#);

        let empty = Problem::parse(404, b"");
        assert_eq!((empty.status, empty.retry, empty.effect), (404, Retry::Never, Effect::None));
    }
}
