//! The fields of a certificate that rustls does not hand out.
//!
//! Reads the operator's files and the certificates that others show; anything unexpected is `None`.

use std::ops::RangeInclusive;

const BOOLEAN: u8 = 0x01;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
const COMMON_NAME: &[u8] = &[0x55, 0x04, 0x03];
const OWN_KEY: &[u8] = &[0x55, 0x1d, 0x0e];
const ISSUER_KEY: &[u8] = &[0x55, 0x1d, 0x23];
const ALTERNATIVE_NAMES: &[u8] = &[0x55, 0x1d, 0x11];
const CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
const PURPOSES: &[u8] = &[0x55, 0x1d, 0x25];
const ANY_PURPOSE: &[u8] = &[0x55, 0x1d, 0x25, 0x00];

/// Who shows a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Server,
    Client,
}

impl Role {
    fn purpose(self) -> &'static [u8] {
        match self {
            Self::Server => &[0x2b, 6, 1, 5, 5, 7, 3, 1],
            Self::Client => &[0x2b, 6, 1, 5, 5, 7, 3, 2],
        }
    }
}

/// What a certificate says.
pub struct Facts<'a> {
    /// In seconds of the Unix epoch.
    pub valid: RangeInclusive<u64>,
    /// As it is written, without tag and length.
    pub serial: &'a [u8],
    pub(crate) is_version_1: bool,
    pub(crate) issuer: &'a [u8],
    pub(crate) subject: &'a [u8],
    /// Its algorithm and its bits.
    pub(crate) key: &'a [u8],
    extensions: &'a [u8],
}

impl<'a> Facts<'a> {
    #[must_use]
    pub fn of(certificate: &'a [u8]) -> Option<Self> {
        let mut fields = elements(sequence(sequence(certificate)?)?).peekable();
        let is_version_1 = fields.next_if(|(tag, _)| *tag == VERSION).is_none();
        let serial = fields.next()?.1;
        // Behind the signature algorithm.
        let issuer = fields.nth(1)?.1;
        let mut times = elements(fields.next()?.1).map(|(_, text)| time(text));
        let valid = times.next()??..=times.next()??;
        let (subject, key) = (fields.next()?.1, fields.next()?.1);
        let extensions = match fields.find(|(tag, _)| *tag == EXTENSIONS) {
            Some((_, extensions)) => sequence(extensions)?,
            None => &[],
        };
        Some(Self { valid, serial, is_version_1, issuer, subject, key, extensions })
    }

    /// The last (most specific) common name of the subject.
    #[must_use]
    pub fn common_name(&self) -> Option<&'a str> {
        const UTF8: u8 = 0x0c;
        const PRINTABLE: u8 = 0x13;
        const IA5: u8 = 0x16;
        let (tag, name) = elements(self.subject).filter_map(|(_, set)| value(set, COMMON_NAME)).last()?;
        str::from_utf8(name).ok().filter(|_| matches!(tag, UTF8 | PRINTABLE | IA5))
    }

    /// Its alternative names that are text: hosts, e-mail addresses and URIs.
    pub fn alternative_names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        const TEXTS: [u8; 3] = [0x81, 0x82, 0x86];
        let names = value(self.extensions, ALTERNATIVE_NAMES).and_then(|(_, names)| sequence(names));
        let texts = elements(names.unwrap_or_default()).filter(|(tag, _)| TEXTS.contains(tag));
        texts.filter_map(|(_, name)| str::from_utf8(name).ok())
    }

    /// Whether it says that this one has signed it. The signature is not looked at.
    #[must_use]
    pub fn names_as_issuer(&self, authority: &Facts<'_>) -> bool {
        self.issuer == authority.subject
    }

    /// What it calls its own key.
    pub(crate) fn own_key(&self) -> Option<&'a [u8]> {
        Some(element(value(self.extensions, OWN_KEY)?.1)?.1)
    }

    /// What it calls the key that has signed it.
    pub(crate) fn issuer_key(&self) -> Option<&'a [u8]> {
        const NAME_OF_KEY: u8 = 0x80;
        let (tag, name, _) = element(sequence(value(self.extensions, ISSUER_KEY)?.1)?)?;
        (tag == NAME_OF_KEY).then_some(name)
    }

    pub(crate) fn has_alternative_names(&self) -> bool {
        value(self.extensions, ALTERNATIVE_NAMES).is_some()
    }

    /// Whether it may sign others. One that does not say so may if it is a root, or of a version that cannot say it.
    #[must_use]
    pub fn is_authority(&self) -> bool {
        match value(self.extensions, CONSTRAINTS) {
            Some((_, said)) => matches!(sequence(said).and_then(element), Some((BOOLEAN, [1..=0xff], _))),
            None => self.is_version_1 || self.issuer == self.subject,
        }
    }

    /// One that names no purposes has all.
    pub(crate) fn is_for(&self, role: Role) -> bool {
        let Some((_, purposes)) = value(self.extensions, PURPOSES) else { return true };
        sequence(purposes).is_some_and(|purposes| elements(purposes).any(|one| one == (OID, role.purpose())))
    }
}

/// A certificate without what `openssl x509 -trustout` writes behind it, unless that rules it out for this role.
pub(crate) fn trusted_for(role: Role, section: &[u8]) -> Option<&[u8]> {
    const REJECTED: u8 = 0xa0;
    let (_, _, behind) = element(section)?;
    let settings = if behind.is_empty() { behind } else { sequence(behind)? };
    let names_role = |list| elements(list).any(|(_, oid)| oid == role.purpose() || oid == ANY_PURPOSE);
    let is_trusted = elements(settings).all(|(tag, list)| match tag {
        SEQUENCE => names_role(list),
        REJECTED => !names_role(list),
        _ => true,
    });
    is_trusted.then(|| &section[..section.len() - behind.len()])
}

/// A DER element at the front of `input`: its tag, its content, what follows it.
pub(crate) fn element(input: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = input.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
        if digits.is_empty() || digits.len() > 4 {
            return None;
        }
        (digits.iter().fold(0, |n, d| n << 8 | usize::from(*d)), rest)
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((tag, content, rest))
}

pub(crate) fn elements(mut input: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, content, rest) = element(input)?;
        input = rest;
        Some((tag, content))
    })
}

pub(crate) fn sequence(input: &[u8]) -> Option<&[u8]> {
    element(input).and_then(|(tag, content, _)| (tag == SEQUENCE).then_some(content))
}

/// Among attributes or extensions, each of which begins with its OID and ends with its value.
pub(crate) fn value<'a>(list: &'a [u8], oid: &[u8]) -> Option<(u8, &'a [u8])> {
    let (_, found) = elements(list).filter(|(_, one)| elements(one).next() == Some((OID, oid))).last()?;
    elements(found).last()
}

/// `YYMMDDhhmmssZ`, or the same with its century (RFC 5280, 4.1.2.5).
pub(crate) fn time(text: &[u8]) -> Option<u64> {
    let text = str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (day, hour) = text.split_at_checked(text.len().checked_sub(6)?)?;
    let century = match day.len() {
        6 if day < "50" => "20",
        6 => "19",
        _ => "",
    };
    // Not a `Timestamp`: these end before 9999-12-31, which stands for "never".
    let time: jiff::civil::DateTime = format!("{century}{day}T{hour}").parse().ok()?;
    Some(u64::try_from(time.duration_since(jiff::civil::date(1970, 1, 1).into()).as_secs()).unwrap_or(0))
}
