//! Parses JSON request bodies in any supported text encoding, and defines what an empty body means.

mod error;
pub mod shape;

use std::borrow::Cow;

use bytes::Bytes;
use coracle_api::{ErrorCode, Problem, text};
use http::{HeaderMap, header};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::DeserializeOwned;

use crate::endpoint::operation::{SchemaOf, schema_of};
use crate::request::body::{BodyKind, Payload};
use crate::request::call::Context;
use crate::request::headers::media_type;
use crate::response::problem::{HandlerResult, HttpError, bad_body};

/// The content type that `curl -d` sends with every body.
const FORM: &str = "application/x-www-form-urlencoded";

/// A JSON body, which is the default if it is empty.
pub struct JsonPayload<T>(pub T);

impl<T: DeserializeOwned + JsonSchema + Default + Send> Payload for JsonPayload<T> {
    const KIND: BodyKind = BodyKind::Json;
    const SCHEMA: Option<SchemaOf> = Some(schema_of::<T>());

    fn parse(bytes: &Bytes, _: &HeaderMap, _: &Context) -> HandlerResult<Self> {
        Ok(Self(parse(bytes)?.unwrap_or_default()))
    }
}

/// A JSON body for which the handler decides what it means to be empty.
pub struct OptionalJson<T> {
    value: Option<T>,
    /// Whether the client meant to send a file, which is blank or which curl could not find.
    is_blank_file: bool,
}

impl<T: DeserializeOwned + JsonSchema + Send> Payload for OptionalJson<T> {
    const KIND: BodyKind = BodyKind::Json;
    const SCHEMA: Option<SchemaOf> = Some(schema_of::<T>());

    fn parse(bytes: &Bytes, headers: &HeaderMap, _: &Context) -> HandlerResult<Self> {
        // Other clients send the form type even without a body.
        let is_curl = headers.get(header::USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"curl/"));
        let is_blank_file = !bytes.is_empty() || (is_curl && media_type(headers).as_deref() == Some(FORM));
        Ok(Self { value: parse(bytes)?, is_blank_file })
    }
}

impl<T> OptionalJson<T> {
    /// Rejects an empty body. The error message shows `example`.
    pub fn required(self, example: &str) -> HandlerResult<T> {
        self.value.ok_or_else(|| bad_body(format!("the body is empty; send a JSON object such as {example}")))
    }

    /// Returns `None` for a request without a body, but rejects one that was meant to send a file.
    pub fn unless_blank(self) -> HandlerResult<Option<T>> {
        if self.value.is_none() && self.is_blank_file {
            return Err(bad_body("the body is empty; send the settings as JSON"));
        }
        Ok(self.value)
    }
}

/// A JSON body that may contain a secret. Errors never quote it, and it is not part of an idempotency fingerprint,
/// because fingerprints are stored in the log and are fast to compute.
pub trait SecretBody: DeserializeOwned + JsonSchema + Send {
    /// The example in the error message.
    const EXAMPLE: &str;

    /// Returns what a retry must repeat.
    fn without_secrets(&self) -> String {
        String::new()
    }
}

impl<T: SecretBody> Payload for T {
    const KIND: BodyKind = BodyKind::Json;
    const SCHEMA: Option<SchemaOf> = Some(schema_of::<T>());

    fn parse(bytes: &Bytes, _: &HeaderMap, _: &Context) -> HandlerResult<Self> {
        let parsed = parse(if bytes.is_empty() { b"{}" } else { bytes }).ok().flatten();
        parsed.ok_or_else(|| {
            invalid_secret(&SchemaGenerator::default().into_root_schema_for::<T>(), T::EXAMPLE)
        })
    }

    fn fingerprinted<'a>(&self, _: &'a [u8]) -> Cow<'a, [u8]> {
        self.without_secrets().into_bytes().into()
    }
}

fn invalid_secret(schema: &Schema, example: &str) -> HttpError {
    let fields = schema.get("properties").and_then(|it| it.as_object()).into_iter().flat_map(|it| it.keys());
    let fields = fields.map(String::as_str).collect::<Vec<_>>().join(", ");
    bad_body(format!("invalid JSON body; expected an object such as {example}, with fields from: {fields}"))
}

pub(super) fn check_media_type(headers: &HeaderMap) -> HandlerResult<()> {
    match media_type(headers).as_deref() {
        // A missing type and the type that `curl -d` sends are treated as JSON. The body is never parsed as a form.
        None | Some("" | "application/json" | FORM | "text/plain") => Ok(()),
        Some(other) if other.ends_with("+json") => Ok(()),
        Some(other) => {
            let detail = format!("the content type must be application/json actual={other}");
            Err(Problem::from_code(ErrorCode::UnsupportedMediaType, detail).into())
        }
    }
}

/// Parses a request body as the server does, so that a client can report the same errors before it sends the request.
pub trait JsonBody: Sized {
    /// # Errors
    /// Returns a human-readable description of what is wrong with the body.
    fn parse_body(bytes: &[u8]) -> Result<Self, String>;
}

impl<T: DeserializeOwned + JsonSchema> JsonBody for T {
    fn parse_body(bytes: &[u8]) -> Result<Self, String> {
        parse(bytes).map_err(|error| error.0.detail)?.ok_or_else(|| "the body is empty".to_owned())
    }
}

/// Returns `None` if the body contains only whitespace.
fn parse<T: DeserializeOwned + JsonSchema>(bytes: &[u8]) -> HandlerResult<Option<T>> {
    let text = text::decode(bytes).map_err(|why| bad_body(why.to_string()))?;
    match text.trim_ascii_start().as_bytes() {
        [] => return Ok(None),
        json @ [b'{', ..] => shape::check(json)?,
        // serde would also deserialize a struct from a list, which no client intends.
        _ => {
            return Err(bad_body(format!(
                "invalid JSON body: expected an object actual={:.40}",
                text.trim()
            )));
        }
    }

    let mut reader = serde_json::Deserializer::from_str(&text);
    let value = serde_path_to_error::deserialize(&mut reader).map_err(|error| {
        bad_body(error::explain(&text, &error, SchemaGenerator::into_root_schema_for::<T>))
    })?;
    reader.end().map_err(|error| bad_body(error::syntax_error(&error)))?;
    Ok(Some(value))
}
