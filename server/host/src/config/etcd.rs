//! Configures a node from etcd's flags, `ETCD_*` variables or YAML file (`docs/internals/design/etcd-and-dns.md`).
//!
//! [`FLAGS`] lists every flag of etcd and its effect here. `input` and `file` collect the values as text, and `translate`
//! turns them into Coracle's settings, which are then validated like any others.

mod file;
mod flags;
mod input;
mod limits;
mod listeners;
mod translate;
mod yaml;

use std::ffi::OsString;

pub(super) use file::looks_like_yaml;
pub use flags::{Effect, EtcdFlags, FLAGS};
pub(super) use limits::{MAX_REQUEST_BYTES, MAX_TXN_OPS};

use super::layers::Layers;
use super::{Config, ConfigError, SettingOrigin};

const VARIABLE_PREFIX: &str = "ETCD_";

impl Config {
    /// Translates etcd's command line, without the program name, and its variables. `CORACLE_*` variables apply to the
    /// settings that the translation leaves unset.
    ///
    /// # Errors
    /// If etcd would reject the configuration, or it has a setting that cannot be honored and is not safe to ignore.
    pub fn from_etcd(
        arguments: &[OsString],
        variables: Vec<(OsString, OsString)>,
    ) -> Result<Self, ConfigError> {
        let (of_etcd, others): (Vec<_>, Vec<_>) =
            variables.into_iter().partition(|(name, _)| name.to_string_lossy().starts_with(VARIABLE_PREFIX));
        let input = input::EtcdInput::read(arguments, &of_etcd).map_err(ConfigError::Etcd)?;
        let (settings, warnings) = translate::translate(input).map_err(ConfigError::Etcd)?;
        let mut layers = Layers::merge(settings, others, None)?;
        layers.warnings.extend(warnings);
        Self::from_layers(layers)
    }

    /// Whether the settings come from [`Self::from_etcd`]. etcd's rules then apply to the `Host` header, to the user
    /// name in a certificate, and to other programs' files in the data directory.
    #[must_use]
    pub fn is_from_etcd(&self) -> bool {
        self.origins.iter().any(|origin| matches!(origin, SettingOrigin::Etcd(_)))
    }
}

/// What to use with `coracle serve` in place of etcd's flag `name`, or `None` if etcd has no such flag. `spell` formats
/// the name of a setting.
pub fn advice(name: &str, spell: impl Fn(&str) -> String) -> Option<String> {
    let (_, row) = flags::find(name)?;
    let counterpart = match row.effect {
        Effect::Sets(settings) => {
            format!("use {}", settings.iter().map(|it| spell(it)).collect::<Vec<_>>().join(" and "))
        }
        Effect::Ignored => format!("omit it. {}", row.note.trim_end_matches('.')),
        Effect::Rejected { .. } => format!("it is not supported. {}", row.note.trim_end_matches('.')),
    };
    Some(format!("{counterpart}. To keep etcd's configuration, run `coracle etcd`"))
}

/// The warning of `coracle serve` for one of etcd's variables.
pub(super) fn variable_warning(variable: &str) -> Option<String> {
    let advice = advice(&input::flag_of_variable(variable)?, |it| format!("CORACLE_{}", it.to_uppercase()));
    let advice = advice.unwrap_or_else(|| "only `coracle etcd` reads etcd's variables".to_owned());
    Some(format!("the variable {} is ignored: {advice}", variable.escape_debug()))
}

#[cfg(test)]
mod tests;
