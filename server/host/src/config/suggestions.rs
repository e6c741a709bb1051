//! Suggests the closest setting for an unknown file key or environment variable.
//!
//! Orchestrators add their own variables, so an unknown one is an error only if it is a near miss, at a node's first start.

use std::ffi::OsStr;

use super::{SETTINGS, etcd};

/// Variables that the command line reads, or sets for its child processes. A trailing `_` marks a prefix.
const CLI_VARIABLES: &str = "URL TIMEOUT TOKEN TOKEN_ USER PASSWORD_ CACERT CERT KEY EDITOR BIN QUEUE RECEIPT DELIVERIES \
                           KV_ LOCK_ SEMAPHORE_ ELECTION_ SERVICE_ MESSAGE_ BARRIER_ BATCH_ SCHEDULE SCHEDULE_ ENCLOSING_";

/// What other programs call `listen`.
const LISTEN_SYNONYMS: [&str; 5] = ["port", "host", "bind", "addr", "address"];

/// The similarity of two swapped letters, as in `jion`, or of a missing word, as in `admin_token` and `data_dir`.
const NEAR_MISS: f64 = 0.89;
/// The similarity above which a setting is suggested.
const SIMILAR: f64 = 0.75;

fn nearest(name: &str, names: impl Iterator<Item = &'static str>) -> Option<&'static str> {
    let name = name.to_lowercase().replace('-', "_");
    if LISTEN_SYNONYMS.contains(&name.as_str()) {
        return Some("listen");
    }
    let near =
        names.map(|known| (strsim::jaro_winkler(&name, known), known)).filter(|(alike, _)| *alike > SIMILAR);
    near.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, known)| known)
}

fn advice(nearest: Option<String>) -> String {
    nearest.map_or("`coracle serve --help` lists all settings".to_owned(), |name| {
        format!("the closest match is {name}")
    })
}

/// The advice for an unknown key in the file.
pub fn key(name: &str) -> String {
    if let Some(advice) = etcd::advice(&name.replace('_', "-"), str::to_owned) {
        return format!("this is a setting of etcd: {advice}");
    }
    let name = name.strip_prefix("CORACLE_").unwrap_or(name);
    advice(nearest(name, SETTINGS.iter().map(|setting| setting.name)).map(str::to_owned))
}

/// The warning for an unknown variable, if it is one of etcd's or looks like a misspelled setting.
pub fn variable(name: &str, value: &OsStr) -> Option<String> {
    let upper = name.to_uppercase();
    if is_service_link(&upper, value) {
        return None;
    }
    if let Some(warning) = etcd::variable_warning(name) {
        return (!value.is_empty()).then_some(warning);
    }
    let (program, rest) = upper.split_once(['_', '-'])?;
    let is_ours = program != "ORACLE" && strsim::osa_distance(program, "CORACLE") <= 1;
    let is_of_commands = CLI_VARIABLES.split(' ').any(|word| rest.split_inclusive('_').next() == Some(word));
    (is_ours && !is_of_commands).then(|| {
        let nearest = nearest(rest, SETTINGS.iter().map(|setting| setting.name).chain(["config"]));
        let advice = advice(nearest.map(|name| format!("CORACLE_{}", name.to_uppercase())));
        format!("the variable {} is not a setting and is ignored: {advice}", name.escape_debug())
    })
}

/// Returns whether an unknown variable is so close to a setting that it must have been meant as one.
pub fn is_near_miss(name: &str) -> bool {
    let name = name.to_lowercase().replace('-', "_");
    let Some((program, rest)) = name.split_once('_') else { return false };
    let mut settings = SETTINGS.iter().map(|setting| setting.name).chain(["config"]);
    let is_near = |setting: &str| {
        let likeness = strsim::jaro_winkler(rest, setting);
        let shares_word =
            rest.contains('_') && rest.split('_').any(|word| setting.split('_').any(|it| it == word));
        likeness >= NEAR_MISS || likeness > SIMILAR && shares_word
    };
    program != "etcd" && settings.any(is_near)
}

/// Whether Kubernetes sets this variable for a Service, such as one whose name begins with `coracle` or `etcd`.
pub fn is_service_link(name: &str, value: &OsStr) -> bool {
    name.contains("_SERVICE_")
        || name.contains("_PORT_")
        || name.ends_with("_PORT") && value.to_string_lossy().contains("://")
}

#[cfg(test)]
mod tests {
    use super::is_near_miss;

    #[test]
    fn only_a_variable_that_resembles_a_setting_is_a_near_miss() {
        for name in [
            "CORACLE_JION",
            "coracle_join",
            "CORACEL_JOIN",
            "CORACLE_ADMIN_TOKEN",
            "CORACLE_DATA_DIR",
            "CORACLE_JOIN_URLS",
            "CORACLE_ADMIN_FILE",
            "CORACLE_AUTH_TOKEN_FILE",
            "CORACLE_INITIAL_MEMBERS",
        ] {
            assert!(is_near_miss(name), "{name}");
        }
        for name in [
            "CORACLE_VERSION",
            "CORACLE_HOME",
            "CORACLE_IMAGE",
            "CORACLE_CACHE",
            "CORACLE_IMAGE_TAG",
            "CORACLE_OLD_BINS",
            "CORACLE_NO_SKIPS",
            "CORACLE_PAGES_PORT",
            "ETCD_NAME",
        ] {
            assert!(!is_near_miss(name), "{name}");
        }
    }
}
