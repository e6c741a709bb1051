//! Detects query parameters that a client put in the body by mistake. Ignoring them would silently apply the defaults.

use serde_json::Value;

use crate::response::problem::{HandlerResult, bad_body};

/// Rejects a body that sets one of `parameters` as a JSON field, as a form field, or as a bare number for `delta`.
pub fn check(body: &[u8], parameters: &[&str]) -> HandlerResult<()> {
    let text = String::from_utf8_lossy(body);
    let text = text.trim_start_matches('\u{feff}').trim();
    let json = serde_json::from_str(text);

    let is_given = |name: &str| match &json {
        Ok(Value::Object(members)) => members.get(name).is_some_and(|value| !value.is_null()),
        Ok(Value::Number(_)) => name == "delta",
        Ok(_) => false,
        Err(_) => {
            text.split('&').any(|pair| pair.split_once('=').is_some_and(|(given, _)| given == name))
                || text.contains(&format!("form-data; name=\"{name}\""))
        }
    };

    match parameters.iter().find(|name| is_given(name)) {
        Some(name) => {
            Err(bad_body(format!("this endpoint has no body; pass {name} in the query string, as ?{name}=…")))
        }
        None => Ok(()),
    }
}
