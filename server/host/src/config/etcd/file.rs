//! Reads etcd's configuration file, which is YAML or JSON, as the flags that it stands for.
//!
//! etcd converts the file to JSON with sorted keys, and decodes that into Go structs. So keys match in any case, the
//! spelling that sorts last wins, and a null changes nothing.

use std::path::Path;

use yaml_rust2::{Yaml, YamlLoader};

use super::flags;
use super::input::EtcdInput;
use super::yaml::{self, Mapping, Value};

const CLIENT: &str = "client-transport-security";
const PEER: &str = "peer-transport-security";
const SECTIONS: [&str; 6] =
    [CLIENT, PEER, "socket-options", "discovery-config", "clienttlsinfo", "peertlsinfo"];

/// The keys of both TLS sections.
const TLS_KEYS: &str =
    "cert-file key-file client-cert-file client-key-file client-cert-auth trusted-ca-file auto-tls
    allowed-cn allowed-hostname skip-client-san-verification";

/// Fields that etcd also reads under their Go names, and that would be unsafe to ignore.
const GO_FIELDS: &str =
    "listenclienturls listenclienthttpurls listenpeerurls advertiseclienturls advertisepeerurls
    lcurls lpurls acurls apurls hostwhitelist";
const GO_TLS_FIELDS: &str = "allowedcn allowedcns allowedhostname allowedhostnames ciphersuites";

pub fn read(path: &Path) -> Result<EtcdInput, String> {
    let bytes =
        std::fs::read(path).map_err(|error| format!("cannot read the configuration file: {error}"))?;
    let text = coracle_api::text::decode(&bytes).map_err(|error| error.to_string())?;
    parse(&text).map_err(|reason| format!("invalid configuration file: {reason}"))
}

/// Whether `text` is YAML with a setting of etcd.
pub fn looks_like_yaml(text: &str) -> bool {
    let is_known = |key: &String| flags::find(key).is_some() || SECTIONS.contains(&key.as_str());
    yaml::parse(text).is_ok_and(|(entries, _)| entries.keys().any(is_known))
}

fn parse(text: &str) -> Result<EtcdInput, String> {
    let (entries, warnings) = yaml::parse(text)?;
    let mut input = EtcdInput { warnings, ..EtcdInput::default() };
    read_section("", &entries, &mut input)?;
    input.legacy_data_dir = legacy_data_dir(text);
    Ok(input)
}

fn read_section(section: &str, entries: &Mapping, input: &mut EtcdInput) -> Result<(), String> {
    for (written, value) in entries.iter().filter(|(_, value)| **value != Value::Null) {
        // Go also folds the long s.
        let key = written.to_lowercase().replace('ſ', "s");
        let place = format!("key={:?}", format!("{section}.{written}").trim_start_matches('.'));
        let wrong = || format!("a value has the wrong type or indentation {place}");
        let flag = flag_name(section, &key);

        if SECTIONS.contains(&key.as_str()) {
            if !section.is_empty() {
                return Err(wrong());
            }
            let Value::Mapping(inner) = value else { return Err(wrong()) };
            read_section(&key, inner, input)?;
        } else if is_unsupported(section, &key) && !value.is_empty() {
            return Err(format!("this field is not supported: use the keys of etcd's sample file {place}"));
        } else if let Some((name, _)) = flags::find(&flag) {
            let text = text_of(value).ok_or_else(wrong)?;
            if is_read_by_etcd(section, &key) {
                input.set(name, &text)?;
            } else {
                input.set_misplaced(name, &text, place)?;
            }
        } else {
            input.warnings.push(format!("an unknown key is ignored {place}"));
        }
    }
    Ok(())
}

fn lists(list: &str, key: &str) -> bool {
    list.split_whitespace().any(|listed| listed == key)
}

fn is_unsupported(section: &str, key: &str) -> bool {
    (section.is_empty() && lists(GO_FIELDS, key))
        || (section.ends_with("tlsinfo") && lists(GO_TLS_FIELDS, key))
}

/// Whether etcd reads a key that names a flag in this section.
fn is_read_by_etcd(section: &str, key: &str) -> bool {
    match section {
        // etcd 3.6 reads the first, and 3.4 the second. Peers behind NAT depend on them.
        "" if key == "experimental-peer-skip-client-san-verification" => true,
        "peertlsinfo" if key == "skipclientsanverify" => true,
        "" => {
            let is_of_tls = lists(TLS_KEYS, key) || key.contains("peer-skip") || key.starts_with("peer-");
            !is_of_tls && !key.starts_with("client-") && flags::is_spelled_as_in_etcd(key)
        }
        CLIENT | PEER => lists(TLS_KEYS, key),
        "socket-options" => true,
        _ => matches!(key, "token" | "crlfile"),
    }
}

fn flag_name(section: &str, key: &str) -> String {
    let prefix = match (section, key) {
        ("clienttlsinfo", "crlfile") => return "client-crl-file".to_owned(),
        ("peertlsinfo", "crlfile") => return "peer-crl-file".to_owned(),
        ("peertlsinfo", "skipclientsanverify") => return "peer-skip-client-san-verification".to_owned(),
        (CLIENT, "allowed-cn" | "allowed-hostname") => "client-cert-",
        (PEER, "allowed-cn" | "allowed-hostname") => "peer-cert-",
        (PEER | "peertlsinfo", _) if !key.starts_with("peer-") => "peer-",
        ("socket-options", _) => "socket-",
        ("discovery-config", "token") => "discovery-",
        _ => "",
    };
    format!("{prefix}{key}")
}

/// A list becomes comma-separated text.
fn text_of(value: &Value) -> Option<String> {
    match value {
        Value::Text(text) => Some(text.clone()),
        // A list of allowed names restricts clients even if its only name is empty.
        Value::List(items) if items[..] == [Value::Text(String::new())] => Some(",".to_owned()),
        Value::List(items) => Some(items.iter().map(text_of).collect::<Option<Vec<_>>>()?.join(",")),
        Value::Null | Value::Mapping(_) => None,
    }
}

/// The data directory that Coracle 0.1.3 took from the top level. It ignored merge keys, and used the last spelling.
fn legacy_data_dir(text: &str) -> Option<String> {
    let documents = YamlLoader::load_from_str(text).ok()?;
    let entries = documents.first()?.as_hash()?;
    let last = |name: &str| {
        let mut found =
            entries.iter().filter(|(key, _)| key.as_str().is_some_and(|it| it.eq_ignore_ascii_case(name)));
        match found.next_back()?.1 {
            Yaml::String(text) | Yaml::Real(text) if !text.is_empty() => Some(text.clone()),
            other => other.as_i64().map(|number| number.to_string()),
        }
    };
    last("data-dir").or_else(|| Some(format!("{}.etcd", last("name").as_deref().unwrap_or("default"))))
}
