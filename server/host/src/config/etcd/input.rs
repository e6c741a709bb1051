//! Collects the values of etcd's flags as text, with etcd's syntax and precedence.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::path::Path;

use super::{VARIABLE_PREFIX, file, flags};
use crate::config::layers::unquote;
use crate::config::suggestions;

/// The values that were given, by the flag's name in the table. Booleans are `true` or `false`, and no value is empty.
#[derive(Debug, Default)]
pub struct EtcdInput {
    pub values: BTreeMap<&'static str, String>,
    pub warnings: Vec<String>,
    /// Values in a place or spelling that etcd ignores, each with that place.
    pub misplaced: BTreeMap<&'static str, (String, String)>,
    /// Where Coracle 0.1.3 kept its data with the same configuration, if that may differ.
    pub legacy_data_dir: Option<String>,
}

impl EtcdInput {
    pub fn read(arguments: &[OsString], variables: &[(OsString, OsString)]) -> Result<Self, String> {
        let mut input = Self::default();
        // With a file, etcd does not even parse the other variables.
        let errors: Vec<_> = variables
            .iter()
            .filter_map(|(variable, value)| input.read_variable(&variable.to_string_lossy(), value).err())
            .collect();

        let mut of_variables = input.values.clone();
        input.read_arguments(arguments)?;
        let path = input.values.remove("config-file").or_else(|| of_variables.remove("config-file"));

        if let Some(path) = path {
            let in_file = |reason| format!("{reason} path={path}");
            let mut file = file::read(Path::new(&path)).map_err(in_file)?;
            let ignored =
                input.values.keys().map(|name| format!("--{name} is ignored, because --config-file is set"));
            input.warnings.extend(ignored.chain(file.warnings.drain(..).map(in_file)));
            input = Self { warnings: input.warnings, ..file };
        } else if let Some(error) = errors.into_iter().next() {
            return Err(error);
        } else {
            input.check_overridden(&of_variables)?;
        }

        input.resolve_misplaced()?;
        Ok(input)
    }

    /// etcd exits if a flag and its variable are both set. Here the flag wins, unless it may remove a protection.
    fn check_overridden(&mut self, variables: &BTreeMap<&'static str, String>) -> Result<(), String> {
        for (name, value) in variables.iter().filter(|(name, value)| self.values.get(*name) != Some(value)) {
            let conflict = format!("--{name} differs from the variable {}", variable_of_flag(name));
            let is_plain = self.values.get(name).is_none_or(|urls| urls.to_lowercase().contains("http:"));
            let drops_tls =
                name.starts_with("listen-") && value.to_lowercase().contains("https:") && is_plain;
            if drops_tls || flags::restricts(name, value) {
                return Err(format!("{conflict}, which restricts access: remove one of them"));
            }
            self.warnings.push(format!("{conflict}, which is ignored"));
        }
        Ok(())
    }

    /// Ignores the misplaced values as etcd does, except for those that can only add a protection.
    fn resolve_misplaced(&mut self) -> Result<(), String> {
        let placed = self.values.clone();
        let misplaced = std::mem::take(&mut self.misplaced);
        let has = |name: &str| placed.contains_key(name);

        for (&name, (value, place)) in &misplaced {
            let is_safe = match name {
                // etcd cannot serve TLS without them.
                "cert-file" | "key-file" | "peer-cert-file" | "peer-key-file" => true,
                // With `client-cert-auth` alone, etcd trusts the system's CAs and not this one.
                "trusted-ca-file" | "peer-trusted-ca-file" => {
                    let switch = name.replace("trusted-ca-file", "client-cert-auth");
                    placed.get(switch.as_str()).is_none_or(|it| it == "false")
                }
                // Beside a CA, all that it does is to let certificates log in as users.
                "client-cert-auth" if has("trusted-ca-file") || misplaced.contains_key("trusted-ca-file") => {
                    !has("cert-file")
                }
                _ => flags::restricts(name, value),
            };

            if is_safe && !has(name) {
                self.values.insert(name, value.clone());
                self.warnings.push(format!(
                    "a misplaced TLS or access setting is used, although etcd ignores it {place}"
                ));
            } else if name == "client-cert-auth" && is_safe && value == "true" && !self.is_true(name) {
                return Err(format!(
                    "client-cert-auth is false, but also true where etcd ignores it: remove one of them {place}"
                ));
            } else {
                self.warnings
                    .push(format!("as in etcd, a misplaced or misspelled setting is ignored {place}"));
            }
        }

        if let Some((path, _)) = misplaced.get("data-dir") {
            self.legacy_data_dir = Some(path.clone());
        } else if let Some((name, _)) = misplaced.get("name").filter(|_| !has("data-dir")) {
            self.legacy_data_dir = Some(format!("{name}.etcd"));
        }
        Ok(())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        debug_assert!(flags::find(name).is_some(), "{name} is not in the table");
        self.values.get(name).map(String::as_str)
    }

    pub fn is_true(&self, name: &str) -> bool {
        self.get(name) == Some("true")
    }

    /// Sets a flag, or unsets it if `text` is empty.
    pub fn set(&mut self, name: &'static str, text: &str) -> Result<(), String> {
        if name == "data-dir" && (unquote(text) != text || text.starts_with('~')) {
            self.warnings.push(format!(
                "unlike etcd, Coracle strips quotes and spaces from --data-dir, and expands ~ value={text:?}"
            ));
        }
        match normalize(name, text)? {
            Some(value) => self.values.insert(name, value),
            None => self.values.remove(name),
        };
        Ok(())
    }

    pub fn set_misplaced(&mut self, name: &'static str, text: &str, place: String) -> Result<(), String> {
        self.misplaced.extend(normalize(name, text)?.map(|value| (name, (value, place))));
        Ok(())
    }

    fn read_variable(&mut self, variable: &str, value: &OsStr) -> Result<(), String> {
        let Some(flag) = flag_of_variable(variable) else { return Ok(()) };
        let text = value.to_str().ok_or_else(|| format!("{variable} is not UTF-8"))?;
        let Some((name, _)) = flags::find(&flag) else {
            if !suggestions::is_service_link(variable, value) {
                self.warnings.push(format!(
                    "the variable {} is not a setting of etcd and is ignored",
                    variable.escape_debug()
                ));
            }
            return Ok(());
        };
        let result = if variable == variable_of_flag(&flag) && flags::is_spelled_as_in_etcd(&flag) {
            self.set(name, text)
        } else {
            self.set_misplaced(name, text, format!("variable={variable}"))
        };
        result.map_err(|reason| format!("{reason} variable={variable}"))
    }

    /// Parses like Go's `flag` package: one or two dashes, and a boolean takes its value only after `=`.
    fn read_arguments(&mut self, arguments: &[OsString]) -> Result<(), String> {
        let arguments = arguments.strip_suffix(&[OsString::from("--")]).unwrap_or(arguments);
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

fn variable_of_flag(flag: &str) -> String {
    format!("{VARIABLE_PREFIX}{}", flag.to_uppercase().replace('-', "_"))
}

fn normalize(name: &str, text: &str) -> Result<Option<String>, String> {
    let text = unquote(text);
    let value = match text.to_ascii_lowercase().as_str() {
        "" => return Ok(None),
        _ if !flags::find(name).is_some_and(|(_, row)| row.is_boolean(name)) => text,
        "1" | "t" | "true" | "y" | "yes" | "on" => "true",
        "0" | "f" | "false" | "n" | "no" | "off" => "false",
        _ => return Err(format!("--{name} must be true or false value={text:?}")),
    };
    Ok(Some(value.to_owned()))
}
