//! Defines the parts of etcd's JSON responses that an import reads. In this format, bytes are base64, numbers are
//! strings, and zero or empty fields are omitted.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use coracle_etcd_file::{KeyEntry, Permission};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// The union of the fields of all responses. The required header distinguishes a response from other JSON.
#[derive(Deserialize)]
pub struct GatewayResponse {
    pub header: GatewayHeader,
    #[serde(default)]
    pub kvs: Vec<GatewayKeyValue>,
    #[serde(default)]
    pub more: bool,
    #[serde(default, deserialize_with = "number")]
    pub count: i64,
    #[serde(default)]
    pub succeeded: bool,
    #[serde(default)]
    pub responses: Vec<GatewayOpResponse>,
    #[serde(default)]
    pub leases: Vec<GatewayLease>,
    #[serde(default, rename = "grantedTTL", deserialize_with = "number")]
    pub granted_ttl: i64,
    #[serde(default)]
    pub token: String,
    #[serde(default)]
    pub users: Vec<String>,
    #[serde(default)]
    pub roles: Vec<String>,
    #[serde(default)]
    pub perm: Vec<GatewayPermission>,
}

#[derive(Deserialize)]
pub struct GatewayPermission {
    #[serde(default, rename = "permType")]
    kind: PermissionKind,
    #[serde(default, deserialize_with = "bytes")]
    key: Vec<u8>,
    #[serde(default, deserialize_with = "bytes")]
    range_end: Vec<u8>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum PermissionKind {
    #[default]
    Read,
    Write,
    ReadWrite,
}

impl From<GatewayPermission> for Permission {
    fn from(GatewayPermission { kind, key, range_end }: GatewayPermission) -> Self {
        Self { kind: kind as i32, key, range_end }
    }
}

#[derive(Deserialize)]
pub struct GatewayHeader {
    #[serde(default, deserialize_with = "number")]
    pub revision: i64,
}

/// The response to one operation of a transaction.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct GatewayOpResponse {
    pub response_range: GatewayRange,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub struct GatewayRange {
    pub kvs: Vec<GatewayKeyValue>,
}

#[derive(Deserialize)]
pub struct GatewayLease {
    #[serde(rename = "ID", deserialize_with = "number")]
    pub id: i64,
}

#[derive(Deserialize)]
pub struct GatewayKeyValue {
    #[serde(deserialize_with = "bytes")]
    key: Vec<u8>,
    #[serde(default, deserialize_with = "bytes")]
    value: Vec<u8>,
    #[serde(deserialize_with = "number")]
    mod_revision: i64,
    #[serde(default, deserialize_with = "number")]
    lease: i64,
}

impl From<GatewayKeyValue> for KeyEntry {
    fn from(GatewayKeyValue { key, value, mod_revision, lease }: GatewayKeyValue) -> Self {
        Self { key, value, mod_revision, lease, ..Self::default() }
    }
}

pub fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

fn bytes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
    BASE64_STANDARD.decode(String::deserialize(from)?).map_err(Error::custom)
}

fn number<'de, D: Deserializer<'de>>(from: D) -> Result<i64, D::Error> {
    String::deserialize(from)?.parse().map_err(Error::custom)
}
