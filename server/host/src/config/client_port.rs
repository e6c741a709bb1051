//! Parses `--etcd-listen`, the additional client ports.

use std::net::SocketAddr;

use super::address_syntax;
use super::value::SettingValue;

/// An additional client port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientPort {
    pub address: SocketAddr,
    /// Whether it was written with `https://` or with `http://`. Without a scheme, it uses TLS if `--listen` does.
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
