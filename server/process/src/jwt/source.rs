//! Reads an issuer's keys from a file or a URL, and saves those from a URL in the data directory.

use std::error::Error;
use std::fs::File;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use coracle_api::auth::Secret;
use coracle_host::Config;
use coracle_host::config::JwksSource;
use coracle_raft::storage::member_key::JWT_KEYS;
use coracle_raft::storage::write_atomically;
use coracle_tls::Trust;
use http::header;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use super::key_set::KeySet;
use crate::trace_export::causes;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

type LoadResult<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// What a node knows of the issuer's keys.
#[derive(Clone, Default, PartialEq)]
pub struct IssuerKeys {
    pub current: KeySet,
    /// Keys that the issuer has removed. They accept nothing, but tell an outdated token from one with a newer key.
    pub retired: KeySet,
}

impl IssuerKeys {
    fn replaced_by(&self, current: KeySet) -> Self {
        Self { retired: self.retired.retiring(&self.current, &current), current }
    }
}

#[derive(Clone)]
pub struct KeySource {
    pub location: JwksSource,
    ca: Option<PathBuf>,
    token_file: Option<PathBuf>,
    data: PathBuf,
    /// Saved keys are used only with the settings with which they were fetched.
    origin: Value,
}

impl KeySource {
    pub fn new(location: &JwksSource, config: &Config) -> Self {
        Self {
            location: location.clone(),
            ca: config.jwt_keys_ca.clone(),
            token_file: config.jwt_keys_token_file.clone(),
            data: config.data.clone(),
            origin: json!({"issuer": config.jwt_issuer, "url": location.to_string()}),
        }
    }

    /// Returns the keys that are available without the network, which may be none.
    pub async fn initial_keys(&self) -> Result<IssuerKeys, String> {
        let JwksSource::Url(url) = &self.location else { return self.load(IssuerKeys::default()).await };
        drop(self.request(url).map_err(|error| causes(&*error))?);
        Ok(self.saved().unwrap_or_default())
    }

    /// Returns the keys that follow `known`.
    pub async fn load(&self, known: IssuerKeys) -> Result<IssuerKeys, String> {
        match &self.location {
            JwksSource::File(path) => {
                let bytes = tokio::fs::read(path).await.map_err(|it| it.to_string())?;
                Ok(known.replaced_by(KeySet::parse(&bytes)?))
            }
            JwksSource::Url(url) => self.fetch(url.clone(), known).await.map_err(|error| causes(&*error)),
        }
    }

    async fn fetch(&self, url: String, known: IssuerKeys) -> LoadResult<IssuerKeys> {
        let source = self.clone();
        let mut response = spawn_blocking(move || source.request(&url)).await??.send().await?;
        if !response.status().is_success() {
            return Err(format!("the server returned {}", response.status()).into());
        }

        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await? {
            body.extend_from_slice(&chunk);
            if body.len() > MAX_RESPONSE_BYTES {
                return Err("the response is larger than 1 MiB".into());
            }
        }

        let source = self.clone();
        let keys = known.replaced_by(KeySet::parse(&body)?);
        Ok(spawn_blocking(move || {
            source.save(&keys);
            keys
        })
        .await?)
    }

    /// Builds a request from the current files, because Kubernetes replaces both the token and the CA.
    fn request(&self, url: &str) -> LoadResult<reqwest::RequestBuilder> {
        let url = reqwest::Url::parse(url)?;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let is_loopback = host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback());

        let trust = Trust::read(&self.ca)?;
        let trust = match url.scheme() {
            "https" if self.ca.is_none() => trust.and_the_system(),
            "https" => trust,
            "http" if is_loopback => trust,
            _ => return Err("the URL must begin with https://, or with http:// on loopback".into()),
        };
        let mut tls = trust.client(None, rustls::DEFAULT_VERSIONS)?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];

        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .user_agent(concat!("coracle/", env!("CARGO_PKG_VERSION")))
            .timeout(TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .no_proxy();
        // Kubernetes responds with 406 to `application/json` alone.
        let request = client.build()?.get(url).header(header::ACCEPT, "application/jwk-set+json, */*");

        let Some(file) = &self.token_file else { return Ok(request) };
        let token = File::open(file).and_then(Secret::read_token).map_err(|error| {
            format!("cannot read --jwt-keys-token-file: {error} path={}", Secret::path_for_message(file))
        })?;
        Ok(request.bearer_auth(token.0))
    }

    fn saved(&self) -> Option<IssuerKeys> {
        let bytes = std::fs::read(self.data.join(JWT_KEYS)).ok()?;
        let saved: Value = serde_json::from_slice(&bytes).ok()?;
        let current = KeySet::parse(&bytes).ok().filter(|_| saved["origin"] == self.origin)?;
        let retired = KeySet::parse(saved["retired"].to_string().as_bytes()).unwrap_or_default();
        Some(IssuerKeys { current, retired })
    }

    fn save(&self, keys: &IssuerKeys) {
        let text = json!({"origin": self.origin, "keys": keys.current, "retired": {"keys": keys.retired}})
            .to_string();
        if self.saved().as_ref() != Some(keys)
            && let Err(error) = write_atomically(&self.data, JWT_KEYS, text.as_bytes())
        {
            tracing::warn!(%error, "cannot save the JWT issuer's keys for the next start");
        }
    }
}
