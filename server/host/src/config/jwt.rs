//! Parses and checks the settings of JWT authentication.

use std::fmt;
use std::path::PathBuf;

use super::Config;
use super::value::SettingValue;

/// Where the public keys of a JWT issuer are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum JwksSource {
    File(PathBuf),
    Url(String),
}

impl fmt::Display for JwksSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => path.display().fmt(f),
            Self::Url(url) => f.write_str(url),
        }
    }
}

impl SettingValue for JwksSource {
    fn parse(text: &str) -> Result<Self, String> {
        if text.contains("://") {
            Ok(Self::Url(text.to_owned()))
        } else {
            PathBuf::parse(text).map(Self::File)
        }
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

pub(super) fn check(config: &Config) -> Result<(), &'static str> {
    let required = [config.jwt_issuer.is_some(), !config.jwt_audience.is_empty(), config.jwt_keys.is_some()];
    if required.contains(&true) && required.contains(&false) {
        return Err("jwt_issuer, jwt_audience and jwt_keys must be set together");
    }
    let has_url = matches!(config.jwt_keys, Some(JwksSource::Url(_)));
    if !has_url && (config.jwt_keys_ca.is_some() || config.jwt_keys_token_file.is_some()) {
        return Err("jwt_keys_ca and jwt_keys_token_file need a URL in jwt_keys");
    }
    Ok(())
}
