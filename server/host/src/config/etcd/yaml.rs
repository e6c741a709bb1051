//! Reads etcd's configuration file, which is YAML or JSON, as the flags that it stands for.

use std::path::Path;

use yaml_rust2::{Yaml, YamlLoader};

use super::flags;

/// Returns the names of flags with their values. A list becomes comma-separated text.
pub fn read(path: &Path) -> Result<Vec<(String, String)>, String> {
    let bytes =
        std::fs::read(path).map_err(|error| format!("cannot read the configuration file: {error}"))?;
    let text = coracle_api::text::decode(&bytes).map_err(|error| error.to_string())?;
    parse(&text).map_err(|reason| format!("invalid configuration file: {reason}"))
}

/// Whether `text` is YAML with a setting of etcd.
pub fn looks_like_yaml(text: &str) -> bool {
    parse(text).is_ok_and(|values| values.iter().any(|(name, _)| flags::find(name).is_some()))
}

fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
    let documents = YamlLoader::load_from_str(text).map_err(|error| error.to_string())?;
    let mut values = Vec::new();
    match documents.iter().filter(|it| !matches!(it, Yaml::Null | Yaml::BadValue)).collect::<Vec<_>>()[..] {
        [] => {}
        [document] => flatten("", document, &mut values)?,
        _ => return Err("it has several YAML documents".to_owned()),
    }
    Ok(values)
}

fn flatten(section: &str, mapping: &Yaml, values: &mut Vec<(String, String)>) -> Result<(), String> {
    for (key, value) in mapping.as_hash().ok_or("expected YAML lines such as `data-dir: /var/lib/etcd`")? {
        let key = scalar(key).ok_or("a key must be text")?.to_lowercase();
        let is_section =
            ["client-transport-security", "peer-transport-security", "socket-options", "discovery-config"];
        let text = match value {
            Yaml::Null => continue,
            Yaml::Hash(_) if section.is_empty() && is_section.contains(&key.as_str()) => {
                flatten(&key, value, values)?;
                continue;
            }
            _ if is_section.contains(&key.as_str()) => None,
            // The caller warns about it, whatever its value is.
            _ if flags::find(&flag_name(section, &key)).is_none() => Some(String::new()),
            Yaml::Array(items) => items.iter().map(scalar).collect::<Option<Vec<_>>>().map(|it| it.join(",")),
            _ => scalar(value),
        };
        let text = text.ok_or_else(|| format!("a value has the wrong type or indentation key={key:?}"))?;
        values.push((flag_name(section, &key), text));
    }
    Ok(())
}

fn flag_name(section: &str, key: &str) -> String {
    let prefix = match (section, key.starts_with("allowed-")) {
        ("client-transport-security", true) => "client-cert-",
        ("peer-transport-security", true) => "peer-cert-",
        ("peer-transport-security", false) if !key.starts_with("peer-") => "peer-",
        ("socket-options", _) => "socket-",
        _ => "",
    };
    format!("{prefix}{key}")
}

fn scalar(value: &Yaml) -> Option<String> {
    match value {
        Yaml::String(text) | Yaml::Real(text) => Some(text.clone()),
        Yaml::Integer(number) => Some(number.to_string()),
        Yaml::Boolean(flag) => Some(flag.to_string()),
        _ => None,
    }
}
