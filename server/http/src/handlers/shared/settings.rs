//! Changes the settings of an object. An omitted setting keeps its value, and `null` or `reset` returns it to its default.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use bytes::Bytes;
use coracle_app::{App, Caller};
use coracle_store::{Key, Store};
use http::HeaderMap;
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;

use crate::endpoint::operation::SchemaOf;
use crate::handlers::prelude::*;
use crate::request::body::{BodyKind, Payload};
use crate::request::json::JsonBody;

/// The value of `reset` that stands for every setting.
const ALL: &str = "all";

/// Raw values keep the exact text of a setting, such as a barrier queue's finalizer.
type Fields = BTreeMap<String, Box<RawValue>>;

params! { struct SettingsParams {
    /// Return this setting to its default, unless the body has a value for it. It can be repeated. `all` resets every
    /// setting that the body omits.
    reset: Vec<String> = param().example("all"),
    merge: MergeParams,
}}

params! { struct MergeParams {
    /// Has no effect, because omitted settings always keep their values. Servers before 0.1.8 need it to keep them.
    merge: bool,
}}

/// The body of a request that changes some of the settings `T`.
pub struct SettingsBody<T>(Option<Fields>, PhantomData<fn() -> T>);

/// A change of the settings `T`.
pub struct SettingsPatch<T> {
    /// The new values. None is `null`.
    values: Fields,
    reset: Vec<String>,
    settings: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned + JsonSchema + Send> Payload for SettingsBody<T> {
    const KIND: BodyKind = BodyKind::Json;
    const SCHEMA: Option<SchemaOf> = OptionalJson::<T>::SCHEMA;

    fn parse(bytes: &Bytes, headers: &HeaderMap, call: &Context) -> HandlerResult<Self> {
        let fields = Fields::parse_body(bytes).ok();
        // The typed form reports mistakes at their place in the client's own text, but not all of its fields can be null.
        if fields.as_ref().is_none_or(|fields| !fields.values().any(|value| is_null(value))) {
            OptionalJson::<T>::parse(bytes, headers, call)?.unless_blank()?;
        }
        Ok(Self(fields, PhantomData))
    }
}

impl<T: JsonSchema> SettingsBody<T> {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Combines the body with the settings that the query resets.
    pub fn with(self, params: SettingsParams) -> HandlerResult<SettingsPatch<T>> {
        let SettingsParams { mut reset, merge: MergeParams { merge: _merge } } = params;
        reset.iter().filter(|name| *name != ALL).try_for_each(|name| check_setting::<T>(name))?;

        let mut values = self.0.unwrap_or_default();
        for (name, _) in values.extract_if(.., |_, value| is_null(value)) {
            check_setting::<T>(&name).map_err(|_| bad_body(format!("unknown field `{name}`")))?;
            reset.push(name);
        }
        Ok(SettingsPatch { values, reset, settings: PhantomData })
    }
}

fn is_null(value: &RawValue) -> bool {
    value.get() == "null"
}

fn check_setting<T: JsonSchema>(name: &str) -> HandlerResult<()> {
    let schema = schemars::SchemaGenerator::default().into_root_schema_for::<T>();
    let known = schema.get("properties").and_then(|it| it.as_object()).into_iter().flat_map(|it| it.keys());
    let known: Vec<&str> = known.map(String::as_str).collect();

    if known.contains(&name) {
        return Ok(());
    }
    Err(bad_query("reset", format!("must be all, or one of {} actual={name:?}", known.join(", "))))
}

impl<T: Serialize + DeserializeOwned + JsonSchema> SettingsPatch<T> {
    /// Returns whether the request has a value for a setting.
    pub fn sets(&self, setting: &str) -> bool {
        self.values.contains_key(setting)
    }

    /// Returns whether the request sets a setting, or resets it by name.
    pub fn names(&self, setting: &str) -> bool {
        self.sets(setting) || self.reset.iter().any(|name| name == setting)
    }

    /// Returns whether a setting returns to its default.
    pub fn resets(&self, setting: &str) -> bool {
        !self.sets(setting) && self.reset.iter().any(|name| name == setting || name == ALL)
    }

    /// Returns the settings after this change. Those with their defaults may be absent.
    pub fn apply_to(&self, stored: &T) -> HandlerResult<T> {
        let stored = serde_json::to_string(stored).and_then(|text| serde_json::from_str(&text));
        let mut fields: Fields = stored.expect("settings are a JSON object");

        fields.retain(|name, _| !self.resets(name));
        fields.extend(self.values.clone());
        T::parse_body(&serde_json::to_vec(&fields).expect("raw values serialize")).map_err(bad_body)
    }
}

/// Reads the settings that are stored under `key`, and lets `write` change them. Starts again if another request has
/// changed them in between.
pub async fn change<S, R, Written: Future<Output = HandlerResult<R>>>(
    app: &App,
    caller: &Caller,
    key: Key,
    read: impl Fn(&Store) -> S,
    write: impl Fn(Caller, S) -> Written,
) -> HandlerResult<R> {
    loop {
        let (guarded, stored) = app.read_settings(caller, &key, &read).await?;
        match write(guarded, stored).await {
            Err(error) if error.0.error_code() == ErrorCode::RevisionMismatch => {}
            result => return result,
        }
    }
}
