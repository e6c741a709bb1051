//! The built-in health checks, which connect to the instance over TCP or HTTP.

use coracle_tls::Refusal;
use reqwest::StatusCode;
use tokio::net::TcpStream;
use url::Url;

use super::{Health, HealthCheck};
use crate::transport::tls::ReloadableTls;
use crate::{Error, TlsOptions};

impl HealthCheck {
    /// Creates a check that passes if a TCP connection to `host` and `port` is accepted.
    ///
    /// The kernel accepts connections for a frozen process too. Use [`Self::http`] to detect that.
    pub fn tcp(host: impl Into<String>, port: u16) -> Self {
        let host = host.into();
        Self::new(move || {
            let address = (host.clone(), port);
            async move { TcpStream::connect(address).await.map(drop) }
        })
    }

    /// Creates a check that sends `GET url` on a new connection. A 2xx response is passing, 429 is a warning, and
    /// anything else is critical. It follows no redirect, uses no proxy, and does not read the body. For `https`, it
    /// trusts the system's CAs.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless `url` is an `http` or `https` URL.
    pub fn http(url: &str) -> Result<Self, Error> {
        Self::http_with_tls(url, TlsOptions::default())
    }

    /// Like [`Self::http`], with the certificates to trust and to present. The files are read again when they change.
    ///
    /// # Errors
    /// [`Error::Invalid`] unless `url` is an `http` or `https` URL, and [`Error::Tls`] if a file cannot be used.
    pub fn http_with_tls(url: &str, tls: TlsOptions) -> Result<Self, Error> {
        // The parser would take `health` for the host of `http:///health`, which an unset variable produces.
        let has_host = url.split_once("://").is_some_and(|(_, rest)| !rest.starts_with('/'));
        let Some(url) =
            Url::parse(url).ok().filter(|url| has_host && matches!(url.scheme(), "http" | "https"))
        else {
            return Err(Error::Invalid(format!("a health check needs an http or https URL url={url:?}")));
        };

        let tls = ReloadableTls::load(tls, url.scheme() == "https")
            .map_err(|error| Error::Tls(error.to_string()))?;
        Ok(Self::new(move || {
            let response = get(url.clone(), tls.clone());
            async move {
                match response.await {
                    Ok(status) if status.is_success() => Health::Passing,
                    Ok(status @ StatusCode::TOO_MANY_REQUESTS) => Health::Warning(format!("HTTP {status}")),
                    Ok(status) => Health::Critical(format!("HTTP {status}")),
                    Err(error) => Health::Critical(match Refusal::of(&error) {
                        Some(refusal) if refusal != Refusal::PeerPort => format!("TLS failed: {refusal}"),
                        // The URL may contain a secret.
                        _ => root_cause(&error.without_url()),
                    }),
                }
            }
        }))
    }
}

/// Each probe has its own client, because an open connection can keep working after the server has stopped accepting.
async fn get(url: Url, mut tls: ReloadableTls) -> reqwest::Result<StatusCode> {
    tls.reload();
    let client = reqwest::Client::builder()
        .tls_backend_preconfigured(tls.config)
        .redirect(reqwest::redirect::Policy::none())
        .retry(reqwest::retry::never())
        .no_proxy()
        .user_agent("coracle-health-check")
        .build()?;
    Ok(client.get(url).send().await?.status())
}

fn root_cause(error: &dyn std::error::Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_needs_a_host() {
        for url in ["http:///health", "http:/health", "http://:8080/health"] {
            assert!(matches!(HealthCheck::http(url), Err(Error::Invalid(_))), "{url}");
        }
        assert!(HealthCheck::http("http://localhost/health").is_ok());
    }
}
