//! Parses a JSON Web Key Set (JWKS), and verifies JWTs against it with `jsonwebtoken` on top of `ring`.

use coracle_app::auth::jwt::JwtClaims;
use coracle_store::{Principal, Timestamp};
use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind, Validation, dangerous, signature};
use ring::signature::{
    ECDSA_P256_SHA256_FIXED, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents, UnparsedPublicKey,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The number of keys that are remembered after the issuer has removed them.
const MAX_RETIRED: usize = 16;

/// The keys of an issuer that can verify RS256 or ES256.
#[derive(Clone, Default, PartialEq, Serialize)]
pub struct KeySet(Vec<Jwk>);

/// Why a JWT is rejected, as a message for its sender and for the log.
pub enum JwtRejection {
    /// Newer keys may verify it, even if they have the same IDs. Its expiry is not verified.
    UnknownKey {
        why: String,
        expires: Timestamp,
    },
    Invalid(String),
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Claims {
    iss: Value,
    aud: Value,
    sub: String,
    exp: f64,
}

impl KeySet {
    /// Skips keys of other types, as RFC 7517 recommends, and fails if none remains.
    pub fn parse(bytes: &[u8]) -> Result<Self, String> {
        const EXPECTED: &str = r#"expected a JWKS such as {"keys":[…]}"#;
        let text = coracle_api::text::decode(bytes).map_err(|error| error.to_string())?;
        let document: Value = serde_json::from_str(&text).map_err(|error| format!("{EXPECTED}: {error}"))?;
        let keys = document["keys"].as_array().ok_or_else(|| match document.get("jwks_uri") {
            Some(url) => format!("{EXPECTED}, but this is a discovery document; use its jwks_uri={url}"),
            None => EXPECTED.to_owned(),
        })?;
        let keys = keys.iter().filter_map(|key| Jwk::deserialize(key).ok());
        let keys: Vec<_> = keys.filter(|key| decoding_key(key).is_some()).collect();
        if keys.is_empty() {
            Err("the JWKS has no key for RS256 or ES256 whose use and key_ops allow verifying".to_owned())
        } else {
            Ok(Self(keys))
        }
    }

    /// Returns the most recently removed keys once `current` has replaced `previous`, where `self` has the earlier ones.
    pub fn retiring(&self, previous: &Self, current: &Self) -> Self {
        let removed = previous.0.iter().chain(&self.0).filter(|key| !current.0.contains(key));
        Self(removed.take(MAX_RETIRED).cloned().collect())
    }

    pub fn ids(&self) -> Vec<&str> {
        self.0.iter().map(|key| key.common.key_id.as_deref().unwrap_or_default()).collect()
    }

    /// Checks everything except whether the token has expired, which is checked on every use.
    pub fn verify(&self, token: &str, issuer: &str, audiences: &[String]) -> Result<JwtClaims, JwtRejection> {
        let invalid = |why: String| JwtRejection::Invalid(format!("the JWT {why:.300}"));
        let header = jsonwebtoken::decode_header(token).map_err(|_| {
            invalid("has a malformed header, or an algorithm other than RS256 and ES256".into())
        })?;
        if !matches!(header.alg, Algorithm::RS256 | Algorithm::ES256) {
            return Err(invalid(format!("has an algorithm other than RS256 and ES256 alg={:?}", header.alg)));
        }
        // Another issuer's token also has an unknown key, which would hide the cause and trigger a reload.
        let unverified: Claims = dangerous::insecure_decode_claims(token)
            .map_err(|error| invalid(format!("has malformed claims: {error}")))?;
        if unverified.iss != issuer {
            return Err(invalid(format!("has an issuer other than --jwt-issuer iss={}", unverified.iss)));
        }
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["aud", "sub", "exp"]);
        validation.set_audience(audiences);
        validation.validate_exp = false;
        validation.validate_nbf = true;

        let _ = RING.install_default();
        let is_named = |key: &&Jwk| header.kid.is_some() && key.common.key_id == header.kid;
        let keys =
            self.0.iter().filter(|key| is_named(key) || header.kid.is_none() || key.common.key_id.is_none());
        let keys = keys.filter_map(decoding_key).filter(|(algorithm, _)| *algorithm == header.alg);
        for (_, key) in keys {
            let why = match jsonwebtoken::decode::<Claims>(token, &key, &validation) {
                Ok(verified) => return Ok(verified.claims.into()),
                Err(error) => match error.kind() {
                    ErrorKind::InvalidSignature | ErrorKind::Base64(_) => continue,
                    ErrorKind::InvalidAudience => {
                        format!("has no audience in --jwt-audience aud={}", unverified.aud)
                    }
                    ErrorKind::ImmatureSignature => "is not valid yet (nbf); check the clocks".to_owned(),
                    ErrorKind::MissingRequiredClaim(name) => format!("lacks a required claim claim={name}"),
                    _ => format!("is malformed: {error}"),
                },
            };
            return Err(invalid(why));
        }
        let id = format!("{:.100}", header.kid.as_deref().unwrap_or_default());
        let why = if self.0.iter().any(|key| is_named(&key)) {
            format!("the JWT has an invalid signature kid={id:?}")
        } else {
            format!("the JWT's signature is from no key in --jwt-keys kid={id:?}")
        };
        Err(JwtRejection::UnknownKey { why, expires: JwtClaims::from(unverified).expires })
    }
}

impl From<Claims> for JwtClaims {
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
    fn from(claims: Claims) -> Self {
        let expires = coracle_api::Instant::from_unix_ms((claims.exp * 1000.0) as u64);
        Self { user: Principal::user(&claims.sub), expires: Timestamp(expires.unix_ms()) }
    }
}

fn decoding_key(key: &Jwk) -> Option<(Algorithm, DecodingKey)> {
    let algorithm = match &key.algorithm {
        AlgorithmParameters::RSA(_) => Algorithm::RS256,
        AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => Algorithm::ES256,
        _ => return None,
    };
    let is_meant = key.common.key_algorithm.is_none_or(|it| it == algorithm.into())
        && matches!(key.common.public_key_use, None | Some(PublicKeyUse::Signature))
        && key.common.key_operations.as_ref().is_none_or(|it| it.contains(&KeyOperations::Verify));
    is_meant.then_some(algorithm).zip(DecodingKey::from_jwk(key).ok())
}

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: |algorithm, key| Ok(Box::new(RingVerifier(*algorithm, key.clone()))),
    key_utils: KeyUtils::new_unimplemented(),
};

struct RingVerifier(Algorithm, DecodingKey);

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.0
    }
}

impl signature::Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> Result<(), signature::Error> {
        match (self.0, self.1.kind()) {
            (Algorithm::RS256, DecodingKeyKind::RsaModulusExponent { n, e }) => {
                // Some issuers put a sign byte before the modulus, which `ring` rejects.
                let key = RsaPublicKeyComponents { n: n.strip_prefix(&[0]).unwrap_or(n), e: &e[..] };
                key.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
            }
            (Algorithm::ES256, DecodingKeyKind::SecretOrDer(point)) => {
                UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
            }
            _ => Err(ring::error::Unspecified),
        }
        .map_err(|_| signature::Error::new())
    }
}

#[cfg(test)]
mod tests;
