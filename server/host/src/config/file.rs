//! Reads the configuration file: TOML without sections, tolerating the encodings and line endings of any editor.

use std::collections::BTreeMap;
use std::path::Path;

use super::layers::truncate;
use super::{ConfigError, SETTINGS, etcd};

const EXPECTED_TYPES: &str = "a setting must be a string, a number, a boolean or a list of strings";

/// Returns the file's values as text, by setting name. A list becomes comma-separated text.
pub fn read(path: &Path) -> Result<BTreeMap<String, String>, ConfigError> {
    let bytes = std::fs::read(path)
        .map_err(|error| ConfigError::Unreadable { path: path.to_owned(), reason: error.to_string() })?;
    values(&bytes)
        .map_err(|reason| ConfigError::Malformed { path: path.to_owned(), reason: truncate(&reason) })
}

fn values(bytes: &[u8]) -> Result<BTreeMap<String, String>, String> {
    let text = coracle_api::text::decode(bytes).map_err(|error| error.to_string())?;
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n").into() };
    let table: toml::Table = text.parse().map_err(|error| {
        if etcd::looks_like_yaml(&text) {
            "expected TOML, but this is YAML. If it is etcd's file, run `coracle etcd --config-file FILE`"
                .to_owned()
        } else {
            format!("expected TOML lines such as quota = \"2GiB\". {error}")
        }
    })?;

    let mut values = BTreeMap::new();
    for (key, value) in table {
        let name = key.replace('-', "_");
        let is_single = SETTINGS.iter().any(|setting| setting.name == name && !setting.is_list());
        let text = match &value {
            toml::Value::Table(_) => Err("the file has no sections; put all settings at the top level"),
            toml::Value::Array(items) if is_single && items.len() > 1 => {
                Err("expected one value, not a list")
            }
            toml::Value::Float(_) | toml::Value::Datetime(_) => as_written(&text, &key).ok_or(EXPECTED_TYPES),
            _ => plain(&value).ok_or(EXPECTED_TYPES),
        };
        if values.insert(name, text.map_err(|reason| format!("{reason} name={key}"))?).is_some() {
            return Err(format!("given twice, with - and with _ name={key}"));
        }
    }
    Ok(values)
}

/// The source text of a value, so that `name = 1.10` does not become `1.1`.
fn as_written(text: &str, key: &str) -> Option<String> {
    let table = toml::de::DeTable::parse(text).ok()?;
    text.get(table.get_ref().get(key)?.span()).map(str::to_owned)
}

fn plain(value: &toml::Value) -> Option<String> {
    match value {
        toml::Value::String(text) => Some(text.clone()),
        toml::Value::Integer(number) => Some(number.to_string()),
        toml::Value::Boolean(flag) => Some(flag.to_string()),
        toml::Value::Array(items) => items.iter().map(plain).collect::<Option<Vec<_>>>().map(|i| i.join(",")),
        toml::Value::Float(_) | toml::Value::Datetime(_) | toml::Value::Table(_) => None,
    }
}
