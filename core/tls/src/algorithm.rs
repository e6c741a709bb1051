//! Names key and signature algorithms, for error messages about unsupported ones.

use rustls::pki_types::alg_id;
use x509_parser::asn1_rs::Tag;

use crate::Facts;
use crate::der::{elements, has_type, sequence};
use crate::ecdsa::ALGORITHMS;

const EC_KEY: &str = "1.2.840.10045.2.1";

const NAMES: [(&str, &str); 23] = [
    ("1.2.840.10040.4.1", "DSA"),
    ("1.2.840.10040.4.3", "DSA with SHA-1"),
    ("2.16.840.1.101.3.4.3.2", "DSA with SHA-256"),
    ("1.2.840.10045.4.1", "ECDSA with SHA-1"),
    ("1.2.840.10045.4.3.1", "ECDSA with SHA-224"),
    ("1.2.840.10045.4.3.2", "ECDSA with SHA-256"),
    ("1.2.840.10045.4.3.3", "ECDSA with SHA-384"),
    ("1.2.840.10045.4.3.4", "ECDSA with SHA-512"),
    ("2.16.840.1.101.3.4.3.10", "ECDSA with SHA3-256"),
    ("2.16.840.1.101.3.4.3.11", "ECDSA with SHA3-384"),
    ("2.16.840.1.101.3.4.3.12", "ECDSA with SHA3-512"),
    ("1.2.840.113549.1.1.4", "RSA with MD5"),
    ("1.2.840.113549.1.1.5", "RSA with SHA-1"),
    ("1.2.840.113549.1.1.14", "RSA with SHA-224"),
    ("2.16.840.1.101.3.4.3.14", "RSA with SHA3-256"),
    ("1.2.840.113549.1.1.10", "RSA-PSS"),
    ("1.3.101.113", "Ed448"),
    ("1.2.840.10045.3.1.1", "P-192"),
    ("1.3.132.0.33", "P-224"),
    ("1.3.132.0.10", "secp256k1"),
    ("1.3.36.3.3.2.8.1.1.7", "brainpoolP256r1"),
    ("1.3.36.3.3.2.8.1.1.11", "brainpoolP384r1"),
    ("1.3.36.3.3.2.8.1.1.13", "brainpoolP512r1"),
];

/// The name of the algorithm in the content of an `AlgorithmIdentifier`, or its OID.
pub(crate) fn name(identifier: &[u8]) -> String {
    let mut oids =
        elements(identifier).take_while(|field| has_type(field, Tag::Oid)).map(|oid| dotted(oid.data));
    let named = |oid: String| match NAMES.iter().find(|(known, _)| *known == oid) {
        Some((_, name)) => (*name).to_owned(),
        None => format!("OID {oid}"),
    };
    match (oids.next(), oids.next()) {
        (Some(oid), Some(curve)) if oid == EC_KEY => format!("ECDSA on {}", named(curve)),
        (Some(oid), None) if oid == EC_KEY => "ECDSA with explicit curve parameters".to_owned(),
        (Some(oid), _) => named(oid),
        (None, _) => "an unknown algorithm".to_owned(),
    }
}

/// Whether signatures by this kind of key can be verified.
pub(crate) fn is_supported_key(identifier: &[u8]) -> bool {
    ALGORITHMS.all.iter().any(|one| *one.public_key_alg_id() == *identifier)
}

impl Facts<'_> {
    /// Describes the certificate's key if no signature by it can be verified, for example `ECDSA on secp256k1`.
    #[must_use]
    pub fn unsupported_key(&self) -> Option<String> {
        let identifier = self.key_algorithm;
        let key = self.key?;
        if *alg_id::RSA_ENCRYPTION != *identifier {
            return (!is_supported_key(identifier)).then(|| name(identifier));
        }
        let modulus = elements(sequence(key)?).next()?.data;
        let bits = modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
        (!(2048..=8192).contains(&bits)).then(|| format!("RSA with {bits} bits"))
    }
}

/// The input may come from the network, so its length is capped.
fn dotted(oid: &[u8]) -> String {
    let arcs = oid.split_inclusive(|byte| byte & 0x80 == 0).take(16);
    let mut arcs = arcs.map(|bytes| bytes.iter().fold(0_u64, |arc, byte| arc << 7 | u64::from(byte & 0x7f)));
    let first = arcs.next().unwrap_or(0);
    let root = (first / 40).min(2);
    [root, first - root * 40].into_iter().chain(arcs).map(|arc| arc.to_string()).collect::<Vec<_>>().join(".")
}
