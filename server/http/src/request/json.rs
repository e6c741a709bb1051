//! Parses JSON request bodies in any supported text encoding, and defines what an empty body means.

mod error;
pub mod shape;

use bytes::Bytes;
use coracle_api::{CodeV2 as Code, Problem, text};
use coracle_app::request::read::Freshness;
use coracle_store::{Selection, View};
use schemars::{JsonSchema, SchemaGenerator};
use serde::de::DeserializeOwned;

use crate::request::body::{JSON_BYTES, check_unencoded};
use crate::request::call::{HttpCall, media_type};
use crate::response::problem::{HandlerResult, bad_body};

/// The content type that `curl -d` sends with every body.
const FORM: &str = "application/x-www-form-urlencoded";

impl HttpCall {
    /// Parses a JSON body, or returns the default if it is empty. Also returns the bytes, for the idempotency
    /// fingerprint.
    pub async fn json<T: DeserializeOwned + JsonSchema + Default>(&mut self) -> HandlerResult<(T, Bytes)> {
        let bytes = self.json_bytes().await?;
        Ok((parse(&bytes)?.unwrap_or_default(), bytes))
    }

    /// Parses a JSON body that must not be empty. The error message shows `example`.
    pub async fn required_json<T: DeserializeOwned + JsonSchema>(
        &mut self,
        example: &str,
    ) -> HandlerResult<(T, Bytes)> {
        let bytes = self.json_bytes().await?;
        Ok((parse_required(&bytes, example)?, bytes))
    }

    /// Parses a JSON body that may contain a secret. The error message shows `example` and never quotes the body.
    pub async fn secret_json<T: DeserializeOwned + JsonSchema>(&mut self, example: &str) -> HandlerResult<T> {
        let bytes = self.json_bytes().await?;
        let bytes = if bytes.is_empty() { &b"{}"[..] } else { &bytes };
        parse(bytes).ok().flatten().ok_or_else(|| {
            let schema = SchemaGenerator::default().into_root_schema_for::<T>();
            let members =
                schema.get("properties").and_then(|it| it.as_object()).into_iter().flat_map(|it| it.keys());
            let members = members.map(String::as_str).collect::<Vec<_>>().join(", ");
            bad_body(format!(
                "invalid JSON body; expected an object such as {example}, with fields from: {members}"
            ))
        })
    }

    /// Parses settings that replace those of an object.
    ///
    /// A request without a body gets the defaults. It is rejected if `has_settings` reports that the object has other
    /// settings, so that they are not reset by accident.
    pub async fn settings_json<T: DeserializeOwned + JsonSchema + Default>(
        &mut self,
        has_settings: impl Fn(View<'_>) -> bool,
    ) -> HandlerResult<(T, Bytes)> {
        let bytes = self.json_bytes().await?;
        if let Some(settings) = parse(&bytes)? {
            return Ok((settings, bytes));
        }
        // Detect a blank file, or one that curl could not find. Other clients send the form type even without a body.
        let is_curl =
            self.headers.get(http::header::USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"curl/"));
        if !bytes.is_empty() || (is_curl && media_type(&self.headers).as_deref() == Some(FORM)) {
            return Err(bad_body("the body is empty; send the settings as JSON, or {} for the defaults"));
        }
        self.await_freshness(&Selection::All, Freshness::default()).await?;
        if self.state.state_matches(has_settings) {
            return Err(bad_body(
                "a body is required to replace existing settings; send {} to reset them to the defaults",
            ));
        }
        Ok((T::default(), bytes))
    }

    /// The bytes of a JSON body, not yet parsed.
    pub async fn json_bytes(&mut self) -> HandlerResult<Bytes> {
        let bytes = self.read_body("body_bytes", JSON_BYTES).await?;
        check_unencoded(&self.headers)?;
        match media_type(&self.headers).as_deref() {
            // A missing type and the type that `curl -d` sends are treated as JSON. The body is never parsed as a form.
            None | Some("" | "application/json" | FORM | "text/plain") => Ok(bytes),
            Some(other) if other.ends_with("+json") => Ok(bytes),
            Some(other) => {
                let detail = format!("the content type must be application/json actual={other}");
                Err(Problem::new_v2(Code::UnsupportedMediaType, detail).into())
            }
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

/// Parses a body that must not be empty. The error message shows `example`.
pub fn parse_required<T: DeserializeOwned + JsonSchema>(bytes: &[u8], example: &str) -> HandlerResult<T> {
    parse(bytes)?.ok_or_else(|| bad_body(format!("the body is empty; send a JSON object such as {example}")))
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
