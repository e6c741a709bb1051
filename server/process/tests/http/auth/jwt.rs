//! Tests what a node checks about a JWT with a valid signature: its user and its expiry.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use coracle_server::config::JwksSource;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::json;

use super::start_with_auth_config;

const FAR_FUTURE: u64 = 4_000_000_000;

fn sign(key: &EcdsaKeyPair, user: &str, expires: u64) -> String {
    let claims = json!({"iss": "issuer", "aud": "coracle", "sub": user, "exp": expires});
    let text = [json!({"alg": "ES256"}), claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
    let signature = key.sign(&SystemRandom::new(), text.as_bytes()).unwrap();
    format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jwt_authenticates_only_a_user_without_a_password_and_only_until_it_expires() {
    let secret = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
    let key = EcdsaKeyPair::from_pkcs8(&ES256, secret.as_ref(), &SystemRandom::new()).unwrap();
    let point: Vec<_> =
        key.public_key().as_ref()[1..].chunks(32).map(|it| URL_SAFE_NO_PAD.encode(it)).collect();
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": point[0], "y": point[1]}]});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, keys.to_string()).unwrap();
    let (_running, admin) = start_with_auth_config(|config| {
        config.jwt_issuer = Some("issuer".to_owned());
        config.jwt_audience = vec!["coracle".to_owned()];
        config.jwt_keys = Some(JwksSource::File(file.path().to_owned()));
    })
    .await;
    admin.expect_ok("PUT /v1/auth/users/web", "{}").await;
    admin.expect_ok("PUT /v1/auth/users/ann", r#"{"password":"p"}"#).await;

    let web = admin.with_bearer(&sign(&key, "web", FAR_FUTURE));
    web.expect_denied("read kv/a", "GET /v1/kv/a", "").await;
    for (user, expires, reason) in
        [("web", 5, "has expired"), ("ann", FAR_FUTURE, "has a password"), ("unknown", FAR_FUTURE, "no user")]
    {
        let client = admin.with_bearer(&sign(&key, user, expires));
        // The second request finds the token among the verified ones.
        for _ in 0..2 {
            let problem = client.expect_error("unauthenticated", "GET /v1/auth/me", "").await;
            assert!(problem["detail"].as_str().unwrap().contains(reason), "{problem}");
        }
    }
}
