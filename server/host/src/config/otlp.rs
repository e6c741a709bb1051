//! Parses the settings for trace export, in the syntax of the standard `OTEL_…` variables.

use std::fmt;

use coracle_api::Ratio;
use percent_encoding::percent_decode_str;

use super::address_syntax;
use super::legacy::LegacySettings;
use super::value::SettingValue;

const PATH: &str = "/v1/traces";

/// `name=value,name=value`, with values that may be percent-encoded.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OtlpPairs(pub Vec<(String, String)>);

/// HTTP headers in the same syntax. Their values are secrets and are never displayed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct OtlpHeaders(pub OtlpPairs);

impl SettingValue for OtlpPairs {
    fn parse(text: &str) -> Result<Self, String> {
        let pair = |item: &String| {
            let pair = item.split_once('=').filter(|(name, _)| !name.trim().is_empty());
            let (name, value) =
                pair.ok_or("expected a comma-separated list of NAME=VALUE; write a comma in a value as %2C")?;
            let value = percent_decode_str(value.trim()).decode_utf8().map_err(|_| "a value is not UTF-8")?;
            Ok((name.trim().to_owned(), value.into_owned()))
        };
        Vec::<String>::parse(text)?.iter().map(pair).collect::<Result<_, String>>().map(Self)
    }

    fn show(&self) -> String {
        let pair = |(name, value): &(String, String)| {
            format!("{name}={}", value.replace('%', "%25").replace(',', "%2C"))
        };
        self.0.iter().map(pair).collect::<Vec<_>>().join(",")
    }
}

impl SettingValue for OtlpHeaders {
    fn parse(text: &str) -> Result<Self, String> {
        let pairs = OtlpPairs::parse(text)?;
        for (name, value) in &pairs.0 {
            if !name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c)) {
                return Err(
                    "expected NAME=VALUE, where the header name contains only letters, digits, -, _ and ."
                        .to_owned(),
                );
            }
            if value.contains(char::is_control) {
                return Err(format!("the value of {name} has a line break or a control character"));
            }
        }
        Ok(Self(pairs))
    }

    fn show(&self) -> String {
        self.0.0.iter().map(|(name, _)| format!("{name}=…")).collect::<Vec<_>>().join(",")
    }
}

impl fmt::Debug for OtlpHeaders {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.show())
    }
}

impl SettingValue for Ratio {
    fn parse(text: &str) -> Result<Self, String> {
        text.parse().map_err(|error| format!("not {error}"))
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

/// The URL to post spans to. `text` is that URL or the collector's base URL.
pub fn url(_: &LegacySettings, text: &str) -> Result<Option<String>, String> {
    let Some(url) = Option::<String>::read(text)? else { return Ok(None) };
    if !url.contains("://") || address_syntax::url(&url).is_err() {
        return Err(
            "expected the URL of a collector's OTLP/HTTP port, such as http://localhost:4318".to_owned()
        );
    }
    let url = url.trim_end_matches('/');
    Ok(Some(format!("{}{PATH}", url.strip_suffix(PATH).unwrap_or(url))))
}

#[cfg(test)]
mod tests {
    use crate::Config;

    fn load(name: &str, text: &str) -> Result<Config, String> {
        Config::load([(name.to_owned(), text.to_owned())], [], None).map_err(|error| error.to_string())
    }

    #[test]
    fn the_path_for_spans_is_added_once() {
        for url in ["https://c.example/otlp", "https://c.example/otlp/", "https://c.example/otlp/v1/traces"] {
            assert_eq!(load("otlp", url).unwrap().otlp.unwrap(), "https://c.example/otlp/v1/traces");
        }
        for wrong in ["localhost:4318", "grpc://localhost:4317", "http://", "http://localhost:43180000"] {
            assert!(load("otlp", wrong).unwrap_err().contains("such as http://localhost:4318"), "{wrong}");
        }
        assert!(load("otlp", "http://localhost:4317").unwrap().warnings()[0].contains("gRPC"));
        assert!(load("otlp_sample", "0.5").unwrap().warnings()[0].contains("without --otlp"));
        assert!(load("otlp_sample", "10").unwrap_err().contains("from 0 to 1"));
    }

    #[test]
    fn header_values_are_never_displayed() {
        let config = load("otlp_headers", "authorization=Basic%20hidden==, x-team = a%2Cb").unwrap();
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(config.otlp_headers.0.0, [pair("authorization", "Basic hidden=="), pair("x-team", "a,b")]);
        assert!(!format!("{config:?} {:?}", config.values()).contains("hidden"));
        for wrong in ["hidden", "authorization: Basic hidden==", "a=hidden%0A", "=hidden", "a=hidden%FF"] {
            let message = load("otlp_headers", wrong).unwrap_err();
            assert!(message.contains("otlp_headers"), "{message}");
            assert!(!message.contains("hidden"), "{message}");
        }
    }
}
