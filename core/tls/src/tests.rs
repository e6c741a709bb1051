//! Tests the parsing of unusual certificates and CRLs that deployments may depend on.
//!
//! The samples are assembled here, because certificate generators refuse to write most of them.

use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::pki_types::CertificateDer;

use crate::verifier::check_not_revoked;
use crate::{Facts, Revoked, Role, TlsError};

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
const UTF8: u8 = 0x0c;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SET: u8 = 0x31;

// The last arc of an extension's OID, after 2.5.29.
const SUBJECT_KEY_ID: u8 = 14;
const ALTERNATIVE_NAMES: u8 = 17;
const BASIC_CONSTRAINTS: u8 = 19;
const DELTA_INDICATOR: u8 = 27;
const CERTIFICATE_ISSUER: u8 = 29;
const POLICIES: u8 = 32;
const AUTHORITY_KEY_ID: u8 = 35;
const EXTENDED_KEY_USAGE: u8 = 37;

const YEAR_2000: u64 = 946_684_800;

fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    match u16::try_from(content.len()).unwrap().to_be_bytes() {
        [0, length @ ..0x80] => [&[tag, length], content].concat(),
        [0, length] => [&[tag, 0x81, length], content].concat(),
        [high, low] => [&[tag, 0x82, high, low], content].concat(),
    }
}

fn sequence(fields: &[Vec<u8>]) -> Vec<u8> {
    element(0x30, &fields.concat())
}

fn common_name(tag: u8, text: &[u8]) -> Vec<u8> {
    sequence(&[element(OID, &[0x55, 4, 3]), element(tag, text)])
}

fn name(tag: u8, text: &[u8]) -> Vec<u8> {
    sequence(&[element(SET, &common_name(tag, text))])
}

/// Encodes `critical: false` explicitly, although DER requires a default value to be omitted.
fn extension(arc: u8, value: &[u8]) -> Vec<u8> {
    sequence(&[element(OID, &[0x55, 29, arc]), element(BOOLEAN, &[0]), element(OCTET_STRING, value)])
}

fn year_2000() -> Vec<u8> {
    element(UTC_TIME, b"000101000000Z")
}

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap()
}

fn ed25519() -> Vec<u8> {
    sequence(&[element(OID, &[43, 101, 112])])
}

fn bit_string(bytes: &[u8]) -> Vec<u8> {
    element(BIT_STRING, &[&[0], bytes].concat())
}

fn signed(fields: &[Vec<u8>]) -> Vec<u8> {
    let body = sequence(fields);
    let signature = bit_string(key().sign(&body).as_ref());
    sequence(&[body, ed25519(), signature])
}

/// The fields of a certificate. The default is a version 3 leaf certificate that `ca` has issued.
struct Sample {
    version: Option<u8>,
    serial: Vec<u8>,
    validity: [Vec<u8>; 2],
    subject: Vec<u8>,
    extensions: Vec<Vec<u8>>,
}

impl Default for Sample {
    fn default() -> Self {
        let validity = [year_2000(), year_2000()];
        let subject = name(UTF8, b"leaf");
        Self { version: Some(2), serial: vec![1], validity, subject, extensions: Vec::new() }
    }
}

impl Sample {
    fn with_extension(arc: u8, value: &[u8]) -> Self {
        Self { extensions: vec![extension(arc, value)], ..Self::default() }
    }

    fn encode(self) -> CertificateDer<'static> {
        let extensions = (!self.extensions.is_empty()).then(|| element(0xa3, &sequence(&self.extensions)));
        let fields = [
            self.version.map_or_default(|version| element(0xa0, &element(INTEGER, &[version]))),
            element(INTEGER, &self.serial),
            ed25519(),
            name(UTF8, b"ca"),
            sequence(&self.validity),
            self.subject,
            sequence(&[ed25519(), bit_string(key().public_key().as_ref())]),
            extensions.unwrap_or_default(),
        ];
        signed(&fields).into()
    }
}

/// Reads a CRL by `ca` whose last update is followed by `fields`. A version of `None` makes a version 1 CRL.
fn read_crl(version: Option<u8>, fields: &[Vec<u8>]) -> Result<Revoked, TlsError> {
    let version = version.map_or_default(|version| element(INTEGER, &[version]));
    let key_id = element(OCTET_STRING, b"key");
    let ca = Sample { subject: name(UTF8, b"ca"), ..Sample::with_extension(SUBJECT_KEY_ID, &key_id) };
    let file = tempfile::NamedTempFile::new().unwrap();
    let crl = signed(&[version, ed25519(), name(UTF8, b"ca"), year_2000(), fields.concat()]);
    std::fs::write(&file, crl).unwrap();
    Revoked::read(file.path(), &[ca.encode()])
}

fn crl_entry(serial: &[u8]) -> Vec<u8> {
    sequence(&[element(INTEGER, serial), year_2000()])
}

#[test]
fn only_utf8_printable_and_ia5_strings_are_common_names() {
    for (tag, text, expected) in [
        (UTF8, "zoë".as_bytes(), Some("zoë")),
        (UTF8, b"\xff", None),
        // A `PrintableString` with characters that the type does not allow, then an `IA5String`.
        (0x13, b"*.a_b@c", Some("*.a_b@c")),
        (0x16, b"ann", Some("ann")),
        // `NumericString`, `TeletexString`, `UniversalString` and `BMPString`.
        (0x12, b"12", None),
        (0x14, b"ann", None),
        (0x1c, b"\0\0\0a", None),
        (0x1e, b"\0a\0n\0n", None),
        // A constructed `UTF8String`.
        (0x2c, b"ann", None),
    ] {
        let certificate = Sample { subject: name(tag, text), ..Sample::default() }.encode();
        assert_eq!(Facts::of(&certificate).unwrap().common_name(), expected, "{tag:#x}");
    }
}

#[test]
fn the_last_common_name_counts() {
    let first = common_name(UTF8, b"z");
    let last = common_name(UTF8, b"a");
    for (components, expected) in [
        (vec![], None),
        (vec![first.clone(), last.clone()], Some("a")),
        (vec![[first.clone(), last.clone()].concat()], Some("a")),
        (vec![first.clone(), [sequence(&[]), last.clone()].concat()], Some("a")),
        (vec![first.clone(), Vec::new(), last], Some("a")),
        (vec![first, common_name(0x1e, b"\0a")], None),
    ] {
        let components: Vec<_> = components.iter().map(|attributes| element(SET, attributes)).collect();
        let certificate = Sample { subject: sequence(&components), ..Sample::default() }.encode();
        assert_eq!(Facts::of(&certificate).unwrap().common_name(), expected, "{components:?}");
    }
}

#[test]
fn alternative_names_skip_what_is_not_text() {
    let names = sequence(&[
        element(0x87, &[127, 0, 0, 1]),
        element(0x82, b"\xff"),
        element(0xa0, b"malformed"),
        element(0xa2, b"constructed"),
        element(0x82, "bücher.example".as_bytes()),
        element(0x81, b"ann@example.com"),
        element(0x86, b"spiffe://example.com/ann"),
    ]);
    let mut sample = Sample::with_extension(ALTERNATIVE_NAMES, &names);
    sample.extensions.push(extension(POLICIES, b"malformed"));
    let certificate = sample.encode();
    let names: Vec<_> = Facts::of(&certificate).unwrap().alternative_names().collect();
    assert_eq!(names, ["bücher.example", "ann@example.com", "spiffe://example.com/ann"]);
}

#[test]
fn times_before_1970_and_after_2049_are_accepted() {
    for (tag, text, seconds) in [
        (UTC_TIME, "500101000000Z", 0),
        (UTC_TIME, "691231235959Z", 0),
        (UTC_TIME, "000229000000Z", 951_782_400),
        (UTC_TIME, "491231235959Z", 2_524_607_999),
        (GENERALIZED_TIME, "00010101000000Z", 0),
        (GENERALIZED_TIME, "20000101000000Z", YEAR_2000),
        (GENERALIZED_TIME, "99991231235959Z", 253_402_300_799),
    ] {
        let time = element(tag, text.as_bytes());
        let certificate = Sample { validity: [time.clone(), time.clone()], ..Sample::default() }.encode();
        assert_eq!(Facts::of(&certificate).unwrap().valid, seconds..=seconds, "{text}");
        let entries = sequence(&[sequence(&[element(INTEGER, &[7]), time.clone()])]);
        let revoked = read_crl(Some(1), &[time, entries]).unwrap();
        assert_eq!(revoked.next_update(), Some(seconds), "{text}");
        assert_eq!(revoked.entries().collect::<Vec<_>>(), [(&[7][..], seconds)], "{text}");
    }
}

#[test]
fn version_and_basic_constraints_decide_what_is_a_ca() {
    let constraints = |fields: &[Vec<u8>]| Sample::with_extension(BASIC_CONSTRAINTS, &sequence(fields));
    for (sample, is_ca) in [
        (Sample::default(), false),
        (Sample { subject: name(UTF8, b"ca"), ..Sample::default() }, true),
        (Sample { version: None, ..Sample::default() }, true),
        (Sample { version: Some(0), ..Sample::default() }, false),
        (constraints(&[]), false),
        (constraints(&[element(BOOLEAN, &[0])]), false),
        (constraints(&[element(INTEGER, &[1])]), false),
        (constraints(&[element(BOOLEAN, &[1])]), true),
        (constraints(&[element(BOOLEAN, &[0xff]), element(INTEGER, &[0])]), true),
    ] {
        let certificate = sample.encode();
        assert_eq!(Facts::of(&certificate).unwrap().is_authority(), is_ca, "{certificate:?}");
    }
}

#[test]
fn extended_key_usage_limits_the_role() {
    let usage = |oid| Sample::with_extension(EXTENDED_KEY_USAGE, &sequence(&[element(OID, oid)]));
    for (sample, expected) in [
        (Sample::default(), [true, true]),
        (usage(&[0x2b, 6, 1, 5, 5, 7, 3, 1][..]), [true, false]),
        (usage(&[0x2b, 6, 1, 5, 5, 7, 3, 2]), [false, true]),
        (usage(&[0x55, 29, 37, 0]), [false, false]),
        (Sample::with_extension(EXTENDED_KEY_USAGE, b"malformed"), [false, false]),
    ] {
        let certificate = sample.encode();
        let facts = Facts::of(&certificate).unwrap();
        assert_eq!([Role::Server, Role::Client].map(|role| facts.is_for(role)), expected);
    }
}

#[test]
fn long_negative_zero_and_padded_serial_numbers_can_be_revoked() {
    for serial in [vec![0x7f; 40], vec![0x80, 1], vec![0], vec![0, 0, 5]] {
        let certificate = Sample { serial: serial.clone(), ..Sample::default() }.encode();
        assert_eq!(Facts::of(&certificate).unwrap().serial, serial);
        for version in [None, Some(1)] {
            let revoked = read_crl(version, &[sequence(&[crl_entry(&serial)])]).unwrap();
            assert!(revoked.any([&certificate]));
            assert!(!revoked.any([&Sample::default().encode()]));
        }
    }
}

#[test]
fn a_crl_applies_only_to_certificates_signed_by_its_key() {
    let revoked = read_crl(None, &[sequence(&[crl_entry(&[7])])]).unwrap();
    for (key_id, is_revoked) in [(&b"key"[..], true), (b"other", false)] {
        let sample = Sample::with_extension(AUTHORITY_KEY_ID, &sequence(&[element(0x80, key_id)]));
        assert_eq!(revoked.any([&Sample { serial: vec![7], ..sample }.encode()]), is_revoked);
    }
}

#[test]
fn empty_crls_are_accepted() {
    for fields in [&[][..], &[sequence(&[])], &[year_2000(), element(0xa0, &sequence(&[]))]] {
        assert_eq!(read_crl(Some(1), fields).unwrap().entries().count(), 0);
    }
}

#[test]
fn partial_and_malformed_crls_are_rejected() {
    let delta = element(0xa0, &sequence(&[extension(DELTA_INDICATOR, &element(INTEGER, &[1]))]));
    let other_issuer = sequence(&[extension(CERTIFICATE_ISSUER, &sequence(&[]))]);
    let indirect = sequence(&[element(INTEGER, &[7]), year_2000(), other_issuer]);
    let malformed = sequence(&[sequence(&[]), extension(CERTIFICATE_ISSUER, &sequence(&[]))]);
    let hidden_issuer = sequence(&[element(INTEGER, &[7]), year_2000(), malformed]);
    let without_time = sequence(&[element(INTEGER, &[8])]);
    for (field, reason) in [
        (delta, "delta"),
        (sequence(&[indirect]), "indirect"),
        (sequence(&[hidden_issuer]), "damaged"),
        (sequence(&[crl_entry(&[7]), without_time, crl_entry(&[9])]), "damaged"),
    ] {
        let error = read_crl(Some(1), &[field]).unwrap_err().0;
        assert!(error.contains(reason), "{error}");
    }
}

#[test]
fn an_unparsable_certificate_does_not_escape_revocation() {
    let valid = Sample::default().encode();
    let unparsable = Sample { extensions: vec![sequence(&[])], ..Sample::default() }.encode();
    let revoked = read_crl(None, &[]).unwrap();
    assert!(check_not_revoked(&revoked, &valid, &[]).is_ok());
    assert!(check_not_revoked(&revoked, &unparsable, &[]).is_err());
    assert!(check_not_revoked(&Revoked::default(), &valid, &[unparsable]).is_ok());
}
