//! Request and response bodies for service discovery: services, their settings and health.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::{Instant, Span};

/// A number from 0 to 1 with three decimal places, such as a load or a threshold.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ratio(u16);

/// The error for a value that is not a valid [`Ratio`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a number from 0 to 1 with at most three decimal places")]
pub struct InvalidRatio;

impl Ratio {
    /// Returns `None` if `thousandths` exceeds 1000.
    #[must_use]
    pub const fn from_thousandths(thousandths: u16) -> Option<Self> {
        if thousandths <= 1000 { Some(Self(thousandths)) } else { None }
    }

    /// Rounds to the nearest thousandth. Returns `None` for NaN and for numbers outside 0 to 1.
    #[must_use]
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 1000 after the check")]
    pub fn from_f64(number: f64) -> Option<Self> {
        (0.0..=1.0).contains(&number).then(|| Self((number * 1000.0).round() as u16))
    }

    #[must_use]
    pub const fn thousandths(self) -> u16 {
        self.0
    }
}

impl std::fmt::Display for Ratio {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        (f64::from(self.0) / 1000.0).fmt(f)
    }
}

impl std::str::FromStr for Ratio {
    type Err = InvalidRatio;

    /// Parses digits with at most one decimal point, such as `0`, `1`, `0.75` or `.5`.
    fn from_str(text: &str) -> Result<Self, InvalidRatio> {
        let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
        let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let empty = whole.is_empty() && decimals.is_empty();
        if empty || whole.len() > 1 || decimals.len() > 3 || !digits(whole) || !digits(decimals) {
            return Err(InvalidRatio);
        }
        let number = format!("{whole:0>1}{decimals:0<3}").parse().map_err(|_| InvalidRatio)?;
        Self::from_thousandths(number).ok_or(InvalidRatio)
    }
}

impl Serialize for Ratio {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            0 => serializer.serialize_u8(0),
            1000 => serializer.serialize_u8(1),
            part => serializer.serialize_f64(f64::from(part) / 1000.0),
        }
    }
}

impl<'de> Deserialize<'de> for Ratio {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::from_f64(f64::deserialize(deserializer)?).ok_or_else(|| serde::de::Error::custom(InvalidRatio))
    }
}

/// The health status of a service instance.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "InstanceStatus"))]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// Not ready yet.
    Starting,
    #[default]
    Passing,
    /// Working, but needs attention.
    Warning,
    Critical,
    /// About to be removed.
    Draining,
    /// Taken out of service by an operator.
    Maintenance,
}

impl Status {
    /// Every status with its name in the API.
    pub const WORDS: [(&str, Self); 6] = [
        ("starting", Self::Starting),
        ("passing", Self::Passing),
        ("warning", Self::Warning),
        ("critical", Self::Critical),
        ("draining", Self::Draining),
        ("maintenance", Self::Maintenance),
    ];

    /// Returns the name in the API, such as `passing`.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        Self::WORDS.iter().find(|(_, status)| *status == self).map_or("", |(word, _)| word)
    }
}

/// What keeps an instance registered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Liveness {
    /// The instance stays until it is deregistered.
    #[default]
    Permanent,
    /// The instance is attached to a session of its owner.
    Session,
    /// The instance has its own TTL, which it must renew.
    Ttl,
}

/// Formats an address and port as the authority of a URL.
#[must_use]
pub fn authority(address: &str, port: Option<u16>) -> String {
    match port {
        Some(port) if address.contains(':') => format!("[{address}]:{port}"),
        Some(port) => format!("{address}:{port}"),
        None => address.to_owned(),
    }
}

/// How the server and the client libraries pick an instance if the caller names no strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum DefaultStrategy {
    /// Each instance in turn.
    RoundRobin,
    /// Any instance, with equal probability.
    Random,
    /// In proportion to the weights.
    Weighted,
}

impl DefaultStrategy {
    /// Returns the name that the API uses.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::RoundRobin => "round_robin",
            Self::Random => "random",
            Self::Weighted => "weighted",
        }
    }
}

/// A service's configuration, and the body of `PUT /v1/services/{service}`. An omitted setting keeps its value, and
/// `null` returns it to its default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ServiceConfig"))]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct ServiceSpec {
    /// If the healthy fraction of the instances is below this threshold, all instances are returned. The default of 0
    /// disables this.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub protect: Option<Ratio>,
    /// How long an instance whose session or TTL expired is listed as critical before it is removed. The default is 60
    /// seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deregister_after: Option<Span>,
    /// The time until a new instance gets its full share of traffic. The default is 0 (immediately).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_start: Option<Span>,
    /// The number of consecutive reported errors that eject an instance. The default is 2, and 0 disables ejection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eject_errors: Option<u16>,
    /// How long an ejection lasts. The default is 30 seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eject_for: Option<Span>,
    /// The strategy of picks that name none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = crate::schema::beside_config))]
    pub strategy: Option<DefaultStrategy>,
}

/// A summary of a service, as returned in a list of services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "Service"))]
#[non_exhaustive]
pub struct ServiceInfo {
    /// The service's name.
    pub name: String,
    /// The number of registered instances.
    pub instances: u64,
    /// The number of instances that are passing or warning, and not ejected.
    pub healthy: u64,
    /// The number of ejected instances.
    pub ejected: u64,
    /// The number of permanent instances, which keep their status even if their process has died. Absent if 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permanent: Option<u64>,
    /// The service's configuration, if one was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::known_fields::deserialize")]
    pub config: Option<ServiceSpec>,
    /// The strategy of picks that name none, if one was set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub strategy: Option<DefaultStrategy>,
}

/// Response to renewing an instance.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct InstanceRenewed {
    /// Time until the instance expires, counted from when the request was sent. Absent for a permanent instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for: Option<Span>,
    /// The revision of the registration. It increases when the instance registers again.
    pub generation: u64,
    /// The status recorded in the cluster. `draining` means that the instance has been asked to shut down. It does not
    /// show an operator's maintenance, so that the instance keeps reporting its health.
    pub status: Status,
    /// When the instance will be removed. Absent if no removal is scheduled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leaves: Option<Instant>,
}

/// One target group for Prometheus HTTP service discovery (`format=prometheus`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct PrometheusGroup {
    /// The addresses to scrape.
    pub targets: Vec<String>,
    /// The labels of these targets.
    pub labels: BTreeMap<String, String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_have_three_decimals() {
        for (text, thousandths) in
            [("0", 0), ("1", 1000), ("0.75", 750), (".5", 500), ("0.001", 1), ("1.", 1000)]
        {
            assert_eq!(text.parse::<Ratio>().unwrap().thousandths(), thousandths, "{text}");
        }
        for text in ["", ".", "1.001", "2", "-0.1", "+1", "0.0001", "1e-1", "0,5", "00.5", "nan"] {
            assert_eq!(text.parse::<Ratio>(), Err(InvalidRatio), "{text}");
        }
        for json in ["1.1", "-0.1", "\"0.5\"", "null"] {
            assert!(serde_json::from_str::<Ratio>(json).is_err(), "{json}");
        }
        for json in ["0", "1", "0.25", "0.001"] {
            let ratio: Ratio = serde_json::from_str(json).unwrap();
            assert_eq!(
                (serde_json::to_string(&ratio).unwrap(), ratio.to_string()),
                (json.into(), json.into())
            );
        }
    }

    #[test]
    fn formats_url_authority() {
        assert_eq!(authority("10.0.0.7", Some(80)), "10.0.0.7:80");
        assert_eq!(authority("::1", Some(80)), "[::1]:80");
        assert_eq!(authority("web.example", None), "web.example");
    }
}
