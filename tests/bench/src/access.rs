//! Stores how to connect to each Coracle node: with an access token, over TLS, or in plain text.

use std::collections::BTreeMap;
use std::fs;
use std::io::Read;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::http1::{Connection, Request};

/// The number of rules in the role used when authentication is enabled. The rules that allow the workload come last.
const RULES: usize = 20;

static BY_HOST: Mutex<BTreeMap<String, Access>> = Mutex::new(BTreeMap::new());

/// The security configuration of a cluster that the benchmark starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecurityMode {
    Plain,
    Authenticated,
    /// TLS for both client and peer connections.
    Tls,
}

#[derive(Clone, Default)]
pub struct Access {
    /// A whole header line, or nothing.
    pub authorization: String,
    pub tls: Option<TlsConnector>,
}

impl Access {
    pub fn of(host: &str) -> Self {
        BY_HOST.lock().unwrap_or_else(PoisonError::into_inner).get(host).cloned().unwrap_or_default()
    }

    pub fn token(token: &str) -> Result<Self> {
        let token = token.trim();
        ensure!(
            token.bytes().all(|byte| byte.is_ascii_graphic()),
            "the token must be printable ASCII without spaces"
        );
        Ok(Self { authorization: format!("authorization: Bearer {token}\r\n"), tls: None })
    }

    /// Uses these settings for all later connections to `hosts`.
    pub fn use_at(&self, hosts: &[String]) {
        let mut all = BY_HOST.lock().unwrap_or_else(PoisonError::into_inner);
        all.extend(hosts.iter().map(|host| (host.clone(), self.clone())));
    }

    /// Creates certificates in a directory. Returns the client settings and the arguments for each node.
    pub fn tls(directory: &Path) -> Result<(Self, Vec<String>)> {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.distinguished_name.push(DnType::CommonName, "coracle-bench");
        let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate()?)?;
        let key = KeyPair::generate()?;
        let node = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &authority)?;

        fs::create_dir_all(directory)?;
        let mut arguments = Vec::new();
        for (name, pem, flags) in [
            ("ca.pem", authority.pem(), &["--peer-tls-ca"][..]),
            ("node.pem", node.pem(), &["--tls-cert", "--peer-tls-cert"]),
            ("node.key", key.serialize_pem(), &["--tls-key", "--peer-tls-key"]),
        ] {
            let file = directory.join(name);
            fs::write(&file, pem)?;
            arguments.extend(flags.iter().map(|flag| format!("{flag}={}", file.display())));
        }

        let mut roots = RootCertStore::empty();
        roots.add(authority.der().clone())?;
        #[allow(deprecated, reason = "the server uses ring, too")]
        let provider = Arc::new(tokio_rustls::rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
        let config = config.with_root_certificates(roots).with_no_client_auth();
        Ok((Self { tls: Some(Arc::new(config).into()), ..Self::default() }, arguments))
    }
}

/// Enables authentication on the cluster, and from then on connects with a role that has [`RULES`] rules.
pub async fn close(hosts: &[String]) -> Result<()> {
    let mut allow: Vec<_> = (2..RULES).map(|team| format!("read,write kv/area-{team}/*")).collect();
    allow.extend(["read,write kv/watch/*", "admin */bench*"].map(String::from));
    let bench = add(&hosts[0], "bench", &json!({ "allow": allow })).await?;
    make(&hosts[0], "POST", "init", &json!({ "token": generate_token()? })).await?;
    bench.use_at(hosts);
    Ok(())
}

/// Creates a role and a token called `name`. Authentication must still be disabled.
async fn add(host: &str, name: &str, role: &Value) -> Result<Access> {
    let token = generate_token()?;
    make(host, "PUT", &format!("roles/{name}"), role).await?;
    make(host, "PUT", &format!("tokens/{name}"), &json!({ "roles": [name], "token": token })).await?;
    Access::token(&token)
}

async fn make(host: &str, method: &'static str, path: &str, body: &Value) -> Result<()> {
    let mut connection = Connection::dial(host).await?;
    let body = body.to_string();
    let request = Request {
        method,
        path: format_args!("/v1/auth/{path}"),
        headers: format_args!("content-type: application/json\r\n"),
        body: body.as_bytes(),
    };
    let status = connection.call(request).await?.status;
    ensure!(status == 201, "{method} /v1/auth/{path} returned status {status}");
    Ok(())
}

fn generate_token() -> Result<String> {
    let mut random = [0; 32];
    fs::File::open("/dev/urandom")?.read_exact(&mut random)?;
    Ok(format!("cor_{}", URL_SAFE_NO_PAD.encode(random)))
}
