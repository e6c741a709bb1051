//! Collects the values of etcd's flags as text, with etcd's syntax and precedence.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use super::{VARIABLE_PREFIX, flags, yaml};
use crate::config::layers::unquote;
use crate::config::suggestions;

/// The values that were given, by the flag's name in the table. Booleans are `true` or `false`, and no value is empty.
#[derive(Debug, Default)]
pub struct EtcdInput {
    pub values: BTreeMap<&'static str, String>,
    pub warnings: Vec<String>,
}

impl EtcdInput {
    pub fn read(arguments: &[OsString], variables: &[(OsString, OsString)]) -> Result<Self, String> {
        let mut input = Self::default();
        for (variable, value) in variables {
            input.read_variable(&variable.to_string_lossy(), value)?;
        }
        input.read_arguments(arguments)?;
        let Some(path) = input.values.remove("config-file") else { return Ok(input) };
        let ignored = std::mem::take(&mut input.values).into_keys();
        input
            .warnings
            .extend(ignored.map(|name| format!("--{name} is ignored, because --config-file is set")));
        let in_file = |reason| format!("{reason} path={path}");
        for (name, value) in yaml::read(Path::new(&path)).map_err(in_file)? {
            if !input.set(&name, &value).map_err(in_file)? {
                input.warnings.push(in_file(format!("an unknown key is ignored key={name:?}")));
            }
        }
        Ok(input)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        debug_assert!(flags::find(name).is_some(), "{name} is not in the table");
        self.values.get(name).map(String::as_str)
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    /// Sets a flag, or unsets it if `value` is empty. Returns `false` if etcd has no such flag.
    fn set(&mut self, name: &str, value: &str) -> Result<bool, String> {
        let Some((name, row)) = flags::find(name) else { return Ok(false) };
        let value = unquote(value);
        let value = match value.to_ascii_lowercase().as_str() {
            "" => {
                self.values.remove(name);
                return Ok(true);
            }
            _ if !row.is_boolean(name) => value,
            "1" | "t" | "true" | "y" | "yes" | "on" => "true",
            "0" | "f" | "false" | "n" | "no" | "off" => "false",
            _ => return Err(format!("--{name} must be true or false value={value:?}")),
        };
        self.values.insert(name, value.to_owned());
        Ok(true)
    }

    fn read_variable(&mut self, variable: &str, value: &OsStr) -> Result<(), String> {
        let Some(name) = flag_of_variable(variable) else { return Ok(()) };
        let text = value.to_str().ok_or_else(|| format!("{variable} is not UTF-8"))?;
        let is_known = self.set(&name, text).map_err(|reason| format!("{reason} variable={variable}"))?;
        if !is_known && !suggestions::is_service_link(variable, value) {
            self.warnings.push(format!(
                "the variable {} is not a setting of etcd and is ignored",
                variable.escape_debug()
            ));
        }
        Ok(())
    }

    /// Parses like Go's `flag` package: one or two dashes, and a boolean takes its value only after `=`.
    fn read_arguments(&mut self, arguments: &[OsString]) -> Result<(), String> {
        let mut words = arguments.iter().map(|word| word.to_str().ok_or("an argument is not UTF-8"));
        while let Some(word) = words.next().transpose()? {
            let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                return Err(match word {
                    "gateway" | "grpc-proxy" => {
                        format!("`etcd {word}` is not supported: connect clients to the members")
                    }
                    _ => format!(
                        "expected a flag; a boolean takes its value after =, as in --client-cert-auth=true found={word:?}"
                    ),
                });
            };
            let (name, attached) =
                flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
            let (name, row) = flags::find(name).ok_or_else(|| {
                format!(
                    "--{} is not a flag of etcd; Coracle's own settings are CORACLE_* variables here",
                    name.escape_debug()
                )
            })?;
            let value = match attached {
                Some(value) => value,
                None if row.is_boolean(name) => "true",
                None => words.next().transpose()?.ok_or_else(|| format!("--{name} needs a value"))?,
            };
            self.set(name, value)?;
        }
        Ok(())
    }
}

/// The flag that a variable such as `ETCD_DATA_DIR` would set.
pub fn flag_of_variable(variable: &str) -> Option<String> {
    Some(variable.strip_prefix(VARIABLE_PREFIX)?.to_lowercase().replace('_', "-"))
}
