//! ① JSON bodies, whatever program saved them, and what an empty one means.

mod mistake;
pub mod shape;

use bytes::Bytes;
use coracle_api::{Code, Problem, text};
use coracle_app::read::Freshness;
use coracle_store::{Selection, View};
use schemars::{JsonSchema, SchemaGenerator};
use serde::de::DeserializeOwned;

use crate::ask::body::{JSON_BYTES, check_bare};
use crate::ask::call::{Call, essence};
use crate::say::problem::{Answer, bad_body};

/// What `curl -d` says of any body.
const FORM: &str = "application/x-www-form-urlencoded";

impl Call {
    /// A JSON body; an empty one is the default. Answers the bytes too, for the idempotency key.
    pub async fn json<T: DeserializeOwned + JsonSchema + Default>(&mut self) -> Answer<(T, Bytes)> {
        let bytes = self.json_bytes().await?;
        Ok((parse(&bytes)?.unwrap_or_default(), bytes))
    }

    /// A JSON body that has to be there, such as the `example`.
    pub async fn required_json<T: DeserializeOwned + JsonSchema>(
        &mut self,
        example: &str,
    ) -> Answer<(T, Bytes)> {
        let bytes = self.json_bytes().await?;
        Ok((required(&bytes, example)?, bytes))
    }

    /// A JSON body that may have a secret, such as the `example`. What is wrong with it is told without any of it.
    pub async fn secret_json<T: DeserializeOwned + JsonSchema>(&mut self, example: &str) -> Answer<T> {
        let bytes = self.json_bytes().await?;
        let bytes = if bytes.is_empty() { &b"{}"[..] } else { &bytes };
        parse(bytes).ok().flatten().ok_or_else(|| {
            let schema = SchemaGenerator::default().into_root_schema_for::<T>();
            let members =
                schema.get("properties").and_then(|it| it.as_object()).into_iter().flat_map(|it| it.keys());
            let members = members.map(String::as_str).collect::<Vec<_>>().join(", ");
            bad_body(format!("not the JSON expected here, such as {example}; its members are {members}"))
        })
    }

    /// Settings that replace those of an object. A request without a body makes one with the defaults, but takes nothing
    /// from one that `has_settings` other than these.
    pub async fn settings<T: DeserializeOwned + JsonSchema + Default>(
        &mut self,
        has_settings: impl Fn(View<'_>) -> bool,
    ) -> Answer<(T, Bytes)> {
        let bytes = self.json_bytes().await?;
        if let Some(settings) = parse(&bytes)? {
            return Ok((settings, bytes));
        }
        // A blank file, or one that curl could not find. Libraries name this type also when they have no body.
        let is_curl =
            self.headers.get(http::header::USER_AGENT).is_some_and(|it| it.as_bytes().starts_with(b"curl/"));
        if !bytes.is_empty() || (is_curl && essence(&self.headers).as_deref() == Some(FORM)) {
            return Err(bad_body("the body is empty: a body is required; {} asks for the defaults"));
        }
        self.settle(&Selection::All, Freshness::default()).await?;
        if self.edge.finds(has_settings) {
            return Err(bad_body("a body is required to replace settings; {} asks for the defaults"));
        }
        Ok((T::default(), bytes))
    }

    /// The bytes of a JSON body, not yet parsed.
    pub async fn json_bytes(&mut self) -> Answer<Bytes> {
        let bytes = self.read_body("body_bytes", JSON_BYTES).await?;
        check_bare(&self.headers)?;
        match essence(&self.headers).as_deref() {
            // What curl -d sends, and no type at all: taken for JSON, never parsed as a form.
            None | Some("" | "application/json" | FORM | "text/plain") => Ok(bytes),
            Some(other) if other.ends_with("+json") => Ok(bytes),
            Some(other) => {
                let detail = format!("application/json is taken here actual={other}");
                Err(Problem::new(Code::UnsupportedMediaType, detail).into())
            }
        }
    }
}

/// The JSON of a request, for a program that wants to tell mistakes before it sends them, and in the same words.
pub trait JsonBody: Sized {
    /// # Errors
    /// What is wrong, for people.
    fn read(bytes: &[u8]) -> Result<Self, String>;
}

impl<T: DeserializeOwned + JsonSchema> JsonBody for T {
    fn read(bytes: &[u8]) -> Result<Self, String> {
        parse(bytes).map_err(|refused| refused.0.detail)?.ok_or_else(|| "it is empty".to_owned())
    }
}

/// Parses a body that must not be empty, such as the `example`.
pub fn required<T: DeserializeOwned + JsonSchema>(bytes: &[u8], example: &str) -> Answer<T> {
    parse(bytes)?.ok_or_else(|| bad_body(format!("the body is empty: a body is required, such as {example}")))
}

/// `None` if there is nothing but space.
fn parse<T: DeserializeOwned + JsonSchema>(bytes: &[u8]) -> Answer<Option<T>> {
    let text = text::decode(bytes).map_err(|why| bad_body(why.to_string()))?;
    match text.trim_ascii_start().as_bytes() {
        [] => return Ok(None),
        json @ [b'{', ..] => shape::check(json)?,
        // A struct can also be read from a list, which is nobody's intention.
        _ => {
            return Err(bad_body(format!(
                "not the JSON expected here: an object is expected actual={:.40}",
                text.trim()
            )));
        }
    }
    let mut reader = serde_json::Deserializer::from_str(&text);
    let value = serde_path_to_error::deserialize(&mut reader).map_err(|error| {
        bad_body(mistake::explain(&text, &error, SchemaGenerator::into_root_schema_for::<T>))
    })?;
    reader.end().map_err(|error| bad_body(mistake::broken(&error)))?;
    Ok(Some(value))
}
