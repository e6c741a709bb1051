//! Parses the additional ports of `--etcd-listen` and `--metrics-listen`.

use std::net::SocketAddr;

use super::address_syntax;
use super::value::SettingValue;

/// An additional port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientPort {
    pub address: SocketAddr,
    /// Whether it was written with `https://` or with `http://`. Without a scheme, a client port uses TLS if
    /// `--listen` does, and a metrics port does not.
    pub is_tls: Option<bool>,
}

impl SettingValue for ClientPort {
    fn parse(text: &str) -> Result<Self, String> {
        let (is_tls, address) = match text.split_once("://") {
            None => (None, text),
            Some((scheme @ ("http" | "https"), rest)) => {
                (Some(scheme == "https"), rest.trim_end_matches('/'))
            }
            Some(_) => return Err("a URL must begin with http:// or https://".to_owned()),
        };
        Ok(Self { address: address_syntax::listen(address)?, is_tls })
    }

    fn show(&self) -> String {
        let scheme = self.is_tls.map_or("", |is_tls| if is_tls { "https://" } else { "http://" });
        format!("{scheme}{}", self.address)
    }
}
