//! Provides signing keys, and a mock issuer that serves them on the terms of Kubernetes' API server.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use coracle_tests::certificates::TestCertificate;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::traces::collector::acceptor;

pub const ISSUER: &str = "https://issuer.invalid";
pub const USER: &str = "system:serviceaccount:shop:web";

pub fn now() -> u64 {
    UNIX_EPOCH.elapsed().unwrap().as_secs()
}

pub struct Key(&'static str, EcdsaKeyPair);

impl Key {
    pub fn new(id: &'static str) -> Self {
        let secret = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
        Self(id, EcdsaKeyPair::from_pkcs8(&ES256, secret.as_ref(), &SystemRandom::new()).unwrap())
    }

    pub fn jwk(&self) -> Value {
        let (x, y) = self.1.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|it| URL_SAFE_NO_PAD.encode(it));
        json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": self.0, "x": x, "y": y})
    }

    pub fn token(&self) -> String {
        self.token_with("jti", now())
    }

    /// Signs a valid token with one header field or claim replaced. Null removes it.
    pub fn token_with(&self, name: &str, value: impl Into<Value>) -> String {
        let claims =
            json!({"iss": ISSUER, "aud": ["coracle"], "sub": USER, "nbf": now(), "exp": now() + 3600});
        let mut parts = [json!({"alg": "ES256", "kid": self.0}), claims];
        let part = &mut parts[usize::from(!matches!(name, "alg" | "kid" | "crit"))];
        part[name] = value.into();
        part.as_object_mut().unwrap().retain(|_, it| !it.is_null());
        let text = parts.map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
        format!(
            "{text}.{}",
            URL_SAFE_NO_PAD.encode(self.1.sign(&SystemRandom::new(), text.as_bytes()).unwrap())
        )
    }
}

#[derive(Default)]
pub struct State {
    pub keys: Vec<Value>,
    /// The bearer token that a request needs.
    pub bearer: &'static str,
    pub is_down: bool,
    pub requests: usize,
}

impl State {
    fn respond(&mut self, head: &str) -> Option<String> {
        self.requests += 1;
        let (status, body) = if !head.contains(&format!("authorization: Bearer {}\r", self.bearer)) {
            (403, String::new())
        } else if head.contains("accept: application/json\r") {
            (406, String::new())
        } else {
            (200, json!({"keys": self.keys}).to_string())
        };
        (!self.is_down)
            .then(|| format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}", body.len()))
    }
}

#[derive(Clone)]
pub struct Issuer {
    pub url: String,
    state: Arc<Mutex<State>>,
}

impl Issuer {
    /// Starts an issuer, which runs until the test's runtime ends.
    pub async fn start(certificate: &TestCertificate, state: State) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://{}/openid/v1/jwks", listener.local_addr().unwrap());
        let issuer = Self { url, state: Arc::new(state.into()) };
        let serving = issuer.clone();
        let tls = acceptor(certificate);
        tokio::spawn(async move {
            loop {
                let Ok(stream) = tls.accept(listener.accept().await.unwrap().0).await else { continue };
                let mut stream = BufReader::new(stream);
                let mut head = String::new();
                while stream.read_line(&mut head).await.is_ok_and(|length| length > 2) {}
                let response = serving.state().respond(&head).unwrap_or_default();
                let _ = stream.write_all(response.as_bytes()).await;
                let _ = stream.shutdown().await;
            }
        });
        issuer
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}
