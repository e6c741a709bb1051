//! Parses and formats the values of settings.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::str::FromStr;

use coracle_api::{ByteSize, Limit, Span};

use super::layers::unquote;
use super::{address_syntax, paths};

/// The type of a setting, which can be parsed from text and formatted as text.
pub(super) trait SettingValue: Sized {
    fn parse(text: &str) -> Result<Self, String>;
    fn show(&self) -> String;

    /// Parses raw input, after stripping surrounding whitespace and quotes.
    fn read(text: &str) -> Result<Self, String> {
        Self::parse(unquote(text))
    }
}

/// Whether the client port requires client certificates.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    None,
    /// Verified if sent.
    Optional,
    Required,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogFormat {
    #[default]
    Pretty,
    Json,
}

macro_rules! by_display {
    ($($type:ty: $parse:expr),*) => {$(
        impl SettingValue for $type {
            fn parse(text: &str) -> Result<Self, String> {
                $parse(text)
            }
            fn show(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

by_display!(String: parsed, SocketAddr: address_syntax::listen, ByteSize: parsed, Span: parsed, u64: count, usize: count);

fn parsed<T: FromStr<Err: fmt::Display>>(text: &str) -> Result<T, String> {
    text.parse().map_err(|error: T::Err| error.to_string())
}

fn count<T: FromStr>(text: &str) -> Result<T, String> {
    text.replace('_', "").parse().map_err(|_| "expected a whole number such as 10000".to_owned())
}

impl SettingValue for bool {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" | "1" => Ok(true),
            "false" | "no" | "off" | "0" | "" => Ok(false),
            _ => Err("expected true or false".to_owned()),
        }
    }
    fn show(&self) -> String {
        self.to_string()
    }
}

impl SettingValue for PathBuf {
    fn parse(text: &str) -> Result<Self, String> {
        paths::path(text.into())
    }
    fn read(text: &str) -> Result<Self, String> {
        Self::parse(text)
    }
    fn show(&self) -> String {
        self.display().to_string()
    }
}

impl<T: SettingValue> SettingValue for Option<T> {
    fn parse(text: &str) -> Result<Self, String> {
        if unquote(text).is_empty() { Ok(None) } else { T::read(text).map(Some) }
    }
    fn read(text: &str) -> Result<Self, String> {
        Self::parse(text)
    }
    fn show(&self) -> String {
        self.as_ref().map_or_default(T::show)
    }
}

impl<T: SettingValue> SettingValue for Limit<T> {
    fn parse(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("unlimited") {
            Ok(Self::Unlimited)
        } else {
            T::parse(text).map(Self::At)
        }
    }
    fn show(&self) -> String {
        if let Self::At(limit) = self { limit.show() } else { "unlimited".to_owned() }
    }
}

impl<T: SettingValue> SettingValue for Vec<T> {
    fn parse(text: &str) -> Result<Self, String> {
        text.split(',').map(unquote).filter(|item| !item.is_empty()).map(T::parse).collect()
    }

    fn show(&self) -> String {
        self.iter().map(T::show).collect::<Vec<_>>().join(",")
    }
}

impl SettingValue for ClientAuth {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "none" => Ok(Self::None),
            "optional" => Ok(Self::Optional),
            "required" => Ok(Self::Required),
            _ => Err("expected none, optional or required".to_owned()),
        }
    }
    fn show(&self) -> String {
        self.to_string()
    }
}

impl fmt::Display for ClientAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "none",
            Self::Optional => "optional",
            Self::Required => "required",
        })
    }
}

impl SettingValue for LogFormat {
    fn parse(text: &str) -> Result<Self, String> {
        match text.to_ascii_lowercase().as_str() {
            "pretty" | "text" => Ok(Self::Pretty),
            "json" => Ok(Self::Json),
            _ => Err("expected pretty or json".to_owned()),
        }
    }
    fn show(&self) -> String {
        match self {
            Self::Pretty => "pretty".to_owned(),
            Self::Json => "json".to_owned(),
        }
    }
}
