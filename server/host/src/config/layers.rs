//! Merges the raw text of each setting and records its origin. A flag overrides a variable, which overrides the file.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use super::value::SettingValue;
use super::{ConfigError, SETTINGS, SettingOrigin, file, paths, suggestions};

const FILE_VARIABLE: &str = "CORACLE_CONFIG";

/// The settings that `--etcd-history` makes unlimited.
const ETCD_HISTORY: [&str; 3] = ["history_age", "history_count", "history_bytes"];

/// The unparsed value of one setting, and its origin.
#[derive(Clone)]
pub struct RawSetting {
    pub text: OsString,
    pub origin: SettingOrigin,
}

/// Settings by name that override the variables and the file.
pub type GivenSettings = Vec<(String, RawSetting)>;

pub fn from_flags(flags: impl IntoIterator<Item = (String, String)>) -> GivenSettings {
    let given = |text: String| RawSetting { text: text.into(), origin: SettingOrigin::Flag };
    flags.into_iter().map(|(name, text)| (name, given(text))).collect()
}

pub struct Layers {
    /// In the order of [`SETTINGS`].
    given: Vec<RawSetting>,
    pub warnings: Vec<String>,
    /// The warnings about variables that were certainly meant as settings.
    pub misspellings: Vec<String>,
}

impl Layers {
    pub fn defaults() -> Self {
        let given =
            SETTINGS.iter().map(|s| RawSetting { text: s.default.into(), origin: SettingOrigin::Default });
        Self { given: given.collect(), warnings: Vec::new(), misspellings: Vec::new() }
    }

    pub fn merge(
        flags: GivenSettings,
        variables: Vec<(OsString, OsString)>,
        file: Option<&Path>,
    ) -> Result<Self, ConfigError> {
        let (layers, errors) = Self::merge_lenient(flags, variables, file);
        errors.into_iter().next().map_or(Ok(layers), Err)
    }

    /// Merges everything that is valid, and returns the errors for the rest.
    pub fn merge_lenient(
        flags: GivenSettings,
        variables: Vec<(OsString, OsString)>,
        file: Option<&Path>,
    ) -> (Self, Vec<ConfigError>) {
        let mut layers = Self::defaults();
        let mut errors = Vec::new();

        let named = variables.iter().find(|(name, path)| name == FILE_VARIABLE && !path.is_empty());
        if let Some(path) = file.or(named.map(|(_, path)| Path::new(path))) {
            errors.extend(layers.apply_file(path.to_owned()).err());
        }

        for (name, text) in variables.into_iter().filter(|(name, _)| name != FILE_VARIABLE) {
            let name = name.to_string_lossy().into_owned();
            if let Some(index) = SETTINGS.iter().position(|setting| setting.variable() == name) {
                layers.given[index] = RawSetting { text, origin: SettingOrigin::Environment(name) };
            } else if let Some(warning) = suggestions::variable(&name, &text) {
                layers.misspellings.extend(suggestions::is_near_miss(&name).then(|| warning.clone()));
                layers.warnings.push(warning);
            }
        }

        for (name, given) in flags {
            errors.extend(layers.set(name, given).err());
        }

        if layers.read("etcd_history", bool::read) == Ok(true) {
            for name in ETCD_HISTORY {
                if layers.of(name).origin == SettingOrigin::Default {
                    let preset = RawSetting {
                        text: "unlimited".into(),
                        origin: SettingOrigin::Preset("--etcd-history"),
                    };
                    errors.extend(layers.set(name.to_owned(), preset).err());
                }
            }
        }

        (layers, errors)
    }

    fn apply_file(&mut self, path: PathBuf) -> Result<(), ConfigError> {
        let path = paths::path(path.clone()).map_err(|reason| ConfigError::Unreadable { path, reason })?;
        let values = file::read(&path)?;
        if values.is_empty() {
            self.warnings
                .push(format!("the configuration file contains no settings path={}", path.display()));
        }
        let mut laid = Ok(());
        for (name, text) in values {
            laid = laid.and(
                self.set(name, RawSetting { text: text.into(), origin: SettingOrigin::File(path.clone()) }),
            );
        }
        laid
    }

    fn set(&mut self, name: String, given: RawSetting) -> Result<(), ConfigError> {
        let Some(index) = SETTINGS.iter().position(|setting| setting.name == name) else {
            return Err(ConfigError::Unknown { name, origin: given.origin });
        };
        self.given[index] = given;
        Ok(())
    }

    pub fn of(&self, name: &str) -> &RawSetting {
        &self.given
            [SETTINGS.iter().position(|setting| setting.name == name).expect("the name is in SETTINGS")]
    }

    /// Parses a setting. An error names the setting, its text and its origin.
    pub fn read<T>(
        &self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<T, ConfigError> {
        let RawSetting { text, origin } = self.of(name);
        text.to_str().ok_or_else(|| "not UTF-8".to_owned()).and_then(parse).map_err(|reason| {
            let value =
                if name == "otlp_headers" { "…".to_owned() } else { truncate(&text.to_string_lossy()) };
            ConfigError::Bad { name, value, origin: origin.clone(), reason: truncate(&reason) }
        })
    }
}

/// Strips what files tend to add around a value: whitespace, a newline, a byte-order mark, and quotes, which a shell
/// removes but `docker --env-file` does not.
pub fn unquote(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let within = |quote| text.strip_prefix(quote)?.strip_suffix(quote).filter(|rest| !rest.contains(quote));
    ['"', '\''].into_iter().find_map(within).map_or(text, str::trim)
}

/// Truncates text to 600 characters for an error message.
pub fn truncate(text: &str) -> String {
    match text.char_indices().nth(600) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
