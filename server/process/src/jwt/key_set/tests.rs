use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::json;

use super::*;

fn new_key() -> EcdsaKeyPair {
    let secret = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
    EcdsaKeyPair::from_pkcs8(&ES256, secret.as_ref(), &SystemRandom::new()).unwrap()
}

/// Verifies a token in which one header field or claim is replaced. Null removes it.
fn verify(trusted: &EcdsaKeyPair, signer: &EcdsaKeyPair, name: &str, value: Value) -> Result<(), String> {
    let mut header = json!({"alg": "ES256", "kid": "k"});
    let mut claims = json!({"iss": "issuer", "aud": "coracle", "sub": "ann", "exp": 5});
    let changed = if header.get(name).is_some() { &mut header } else { &mut claims };
    changed[name] = value;
    changed.as_object_mut().unwrap().retain(|_, it| !it.is_null());
    let text = [header, claims].map(|it| URL_SAFE_NO_PAD.encode(it.to_string())).join(".");
    let signature = URL_SAFE_NO_PAD.encode(signer.sign(&SystemRandom::new(), text.as_bytes()).unwrap());

    let point: Vec<_> =
        trusted.public_key().as_ref()[1..].chunks(32).map(|it| URL_SAFE_NO_PAD.encode(it)).collect();
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": "k", "x": point[0], "y": point[1]}]});
    let keys = KeySet::parse(keys.to_string().as_bytes()).unwrap();
    match keys.verify(&format!("{text}.{signature}"), "issuer", &["coracle".into()]) {
        Ok(claims) => {
            assert_eq!((claims.user, claims.expires), (Principal::user("ann"), Timestamp(5000)));
            Ok(())
        }
        Err(JwtRejection::Invalid(why) | JwtRejection::UnknownKey { why, .. }) => Err(why),
    }
}

#[test]
fn each_check_rejects_an_otherwise_valid_token() {
    let key = new_key();
    assert_eq!(verify(&key, &key, "aud", json!(["vault", "coracle"])), Ok(()));
    for (signer, name, value, reason) in [
        (&new_key(), "kid", json!("k"), "invalid signature"),
        (&key, "kid", json!("other"), "from no key"),
        (&key, "alg", json!("HS256"), "algorithm other than"),
        (&key, "alg", json!("none"), "algorithm other than"),
        (&key, "iss", json!("other"), "issuer other than"),
        (&key, "aud", json!("vault"), "no audience"),
        (&key, "aud", Value::Null, "claim=aud"),
        (&key, "sub", Value::Null, "claim=sub"),
        (&key, "exp", Value::Null, "claim=exp"),
        (&key, "nbf", json!(1_u64 << 40), "not valid yet"),
    ] {
        let why = verify(&key, signer, name, value).expect_err(reason);
        assert!(why.contains(reason), "{name}: {why}");
    }
}

#[test]
fn a_key_with_key_ops_is_used_only_if_they_include_verify() {
    let key = |id: &str, operations: Value| json!({"kty": "RSA", "kid": id, "n": "AQAB", "e": "AQAB", "key_ops": operations});
    let document = json!({"keys": [
        key("unrestricted", Value::Null),
        key("both", json!(["sign", "verify"])),
        key("sign", json!(["sign"])),
        key("encrypt", json!(["encrypt"])),
        key("none", json!([])),
    ]});

    let keys = KeySet::parse(document.to_string().as_bytes()).unwrap();
    assert_eq!(keys.ids(), ["unrestricted", "both"]);
}
