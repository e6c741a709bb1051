//! Serializes a response within a size limit.
//!
//! A response that is too long keeps the records that fit and has the TC flag, because HAProxy never retries over TCP.
//! Owner names are written as pointers here: hickory stops compressing after 120 names, and its truncation would keep
//! SRV records while dropping their addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use coracle_app::dns::{Endpoints, Host, Target};
use hickory_proto::ProtoError;
use hickory_proto::op::{Edns, Header, HeaderCounts, Metadata, ResponseCode};
use hickory_proto::rr::rdata::opt::EdnsOption;
use hickory_proto::rr::rdata::{CNAME, NS, SOA, SRV};
use hickory_proto::rr::{DNSClass, Name, RData, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder};

use crate::names::{Zone, absolute_name};
use crate::request::{MAX_UDP_BYTES, Request};

/// The TTL of records and of empty answers, in seconds.
const TTL: u32 = 2;
const NEGATIVE_TTL: u32 = 1;
/// HAProxy divides SRV weights by 256. This is the largest factor with which the weight 1000 fits.
const WEIGHT_FACTOR: u16 = 64;

/// The EDNS option for extended errors, and the info codes that are used (RFC 8914).
const EXTENDED_ERROR: u16 = 15;
pub const OTHER: u16 = 0;
pub const NOT_READY: u16 = 14;
pub const PROHIBITED: u16 = 18;
pub const NOT_AUTHORITATIVE: u16 = 20;
pub const NOT_SUPPORTED: u16 = 21;
/// With a reason of this size, a response to the longest name still fits into 512 bytes.
const REASON_BYTES: usize = 220;

/// The question's name follows the header.
const QUESTION_OFFSET: usize = 12;
/// A compression pointer has these bits, and an offset in the other 14.
const POINTER: u16 = 0xC000;
const POINTER_BYTES: usize = 2;
/// The type, class, TTL and data length of a record.
const RECORD_FIELDS_BYTES: usize = 10;
/// The priority, weight and port that precede the target of an SRV record.
const SRV_FIELDS_BYTES: usize = 6;
/// An EDNS record without options.
const EDNS_BYTES: usize = 11;
/// The option code, length and info code that precede the reason of an extended error.
const ERROR_FIELDS_BYTES: usize = 6;

pub enum Answer {
    /// The name exists. The type of the question selects from these.
    Records(Arc<Endpoints>),
    /// A CNAME, and the addresses of its target.
    Alias(Name, Vec<IpAddr>),
    Apex,
    NoSuchName,
    /// Clients that use EDNS also get the info code and the reason, which `dig` prints.
    Error {
        code: ResponseCode,
        info: u16,
        reason: String,
    },
}

impl Answer {
    pub fn code(&self) -> ResponseCode {
        match self {
            Self::Records(_) | Self::Alias(..) | Self::Apex => ResponseCode::NoError,
            Self::NoSuchName => ResponseCode::NXDomain,
            Self::Error { code, .. } => *code,
        }
    }
}

pub struct Encoded {
    pub message: Vec<u8>,
    pub is_truncated: bool,
}

/// Encodes the response to `request` in at most `limit` bytes, which must be at least 512.
pub fn encode(zone: &Zone, request: &Request, answer: &Answer, limit: u16) -> Result<Encoded, ProtoError> {
    let mut message = Vec::new();
    let reason_bytes = match answer {
        Answer::Error { reason, .. } => ERROR_FIELDS_BYTES + reason.len().min(REASON_BYTES),
        _ => 0,
    };
    let edns = request.edns.as_ref().map(|edns| response_edns(edns, answer));
    let mut writer = Writer {
        encoder: BinEncoder::new(&mut message),
        counts: HeaderCounts { queries: 1, ..HeaderCounts::default() },
        limit: usize::from(limit) - edns.as_ref().map_or(0, |_| EDNS_BYTES + reason_bytes),
        is_truncated: false,
    };

    let header = writer.encoder.place::<Header>()?;
    // Resolvers that randomize the case of a name expect it back unchanged.
    request.question.emit(&mut writer.encoder)?;
    match (answer, request.question.query_type) {
        // ANY gets one of the types that the name has (RFC 8482).
        (Answer::Records(it), RecordType::A | RecordType::ANY) if !it.ipv4.is_empty() => {
            writer.addresses(&it.ipv4)?;
        }
        (Answer::Records(it), RecordType::AAAA | RecordType::ANY) if !it.ipv6.is_empty() => {
            writer.addresses(&it.ipv6)?;
        }
        (Answer::Records(it), RecordType::SRV | RecordType::ANY) => writer.targets(zone, &it.targets)?,
        (Answer::Alias(target, addresses), _) => writer.alias(target, addresses)?,
        (Answer::Apex, RecordType::SOA | RecordType::ANY) => writer.answer(&soa(zone))?,
        (Answer::Apex, RecordType::NS) => writer.answer(&RData::NS(NS(zone.name_server.clone())))?,
        _ => {}
    }

    let is_authoritative = matches!(answer.code(), ResponseCode::NoError | ResponseCode::NXDomain);
    if is_authoritative && writer.counts.answers == 0 && !writer.is_truncated {
        writer.negative_soa(zone, request)?;
    }
    if let Some(edns) = edns {
        edns.emit(&mut writer.encoder)?;
        writer.counts.additionals += 1;
    }

    let Writer { mut encoder, counts, is_truncated, .. } = writer;
    let mut metadata = Metadata::response_from_request(&request.metadata);
    metadata.response_code = answer.code();
    metadata.authoritative = is_authoritative;
    metadata.truncation = is_truncated;
    header.replace(&mut encoder, Header { metadata, counts })?;
    Ok(Encoded { message, is_truncated })
}

/// There are no secondary servers, so only the last field matters: the TTL of empty answers.
fn soa(zone: &Zone) -> RData {
    RData::SOA(SOA::new(
        zone.name_server.clone(),
        zone.hostmaster.clone(),
        1,
        3600,
        600,
        86_400,
        NEGATIVE_TTL,
    ))
}

fn response_edns(request: &Edns, answer: &Answer) -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(MAX_UDP_BYTES).set_dnssec_ok(request.flags().dnssec_ok);
    if let Answer::Error { code, info, reason } = answer {
        let reason = &reason[..reason.floor_char_boundary(REASON_BYTES)];
        let option = EdnsOption::Unknown(EXTENDED_ERROR, [&info.to_be_bytes(), reason.as_bytes()].concat());
        edns.set_rcode_high(code.high()).options_mut().insert(option);
    }
    edns
}

struct Writer<'a> {
    encoder: BinEncoder<'a>,
    counts: HeaderCounts,
    /// The size limit, less the room for the EDNS record.
    limit: usize,
    is_truncated: bool,
}

impl Writer<'_> {
    /// Writes as many addresses as fit, in random order, because most clients use the first.
    fn addresses(&mut self, all: &[impl Into<IpAddr> + Copy]) -> Result<(), ProtoError> {
        let Some(&first) = all.first() else { return Ok(()) };
        let room = (self.limit - self.encoder.len()) / (POINTER_BYTES + address_bytes(first.into()));
        self.is_truncated = room < all.len();
        let mut chosen =
            rand::seq::index::sample(&mut rand::rng(), all.len(), room.min(all.len())).into_iter();
        chosen.try_for_each(|index| self.answer(&RData::from(all[index].into())))
    }

    /// Writes a CNAME, and as many of its target's addresses as fit.
    fn alias(&mut self, target: &Name, addresses: &[IpAddr]) -> Result<(), ProtoError> {
        let offset = self.encoder.len() + POINTER_BYTES + RECORD_FIELDS_BYTES;
        self.is_truncated = offset + name_bytes(target) > self.limit;
        if !self.is_truncated {
            // For the TTL of a CNAME without addresses, dnsmasq would tell all its clients that the target has none.
            let ttl = if addresses.is_empty() { 0 } else { TTL };
            self.question_suffix(0)?;
            self.record(ttl, &RData::CNAME(CNAME(target.clone())))?;
            self.counts.answers += 1;
        }

        for ip in addresses {
            self.is_truncated |= self.encoder.len() + POINTER_BYTES + address_bytes(*ip) > self.limit;
            if self.is_truncated {
                break;
            }
            self.encoder.emit_u16(pointer(offset).ok_or("the question is too long")?)?;
            self.record(TTL, &RData::from(*ip))?;
            self.counts.answers += 1;
        }
        Ok(())
    }

    /// Writes the first SRV records that fit together with their addresses. HAProxy would flap if that subset changed.
    fn targets(&mut self, zone: &Zone, targets: &[Target]) -> Result<(), ProtoError> {
        let mut additionals = Vec::new();
        let mut additional_bytes = 0;
        let mut seen = BTreeSet::new();

        for target in targets {
            let (name, ip) = match &target.host {
                Host::Ip(ip) => (zone.address_name(*ip)?, seen.insert(*ip).then_some(*ip)),
                Host::Name(name) => (absolute_name(name)?, None),
            };

            let name_offset = self.encoder.len() + POINTER_BYTES + RECORD_FIELDS_BYTES + SRV_FIELDS_BYTES;
            if let Some(ip) = ip {
                additional_bytes +=
                    pointer(name_offset).map_or(name_bytes(&name), |_| POINTER_BYTES) + address_bytes(ip);
            }
            if name_offset + name_bytes(&name) + additional_bytes > self.limit {
                self.is_truncated = true;
                break;
            }

            additionals.extend(ip.map(|ip| (name.clone(), name_offset, ip)));
            let weight = target.weight.saturating_mul(WEIGHT_FACTOR);
            self.answer(&RData::SRV(SRV::new(1, weight, target.port, name)))?;
        }

        for (name, offset, ip) in additionals {
            match pointer(offset) {
                Some(pointer) => self.encoder.emit_u16(pointer)?,
                None => name.emit(&mut self.encoder)?,
            }
            self.record(TTL, &RData::from(ip))?;
            self.counts.additionals += 1;
        }
        Ok(())
    }

    /// Writes a record for the name in the question.
    fn answer(&mut self, data: &RData) -> Result<(), ProtoError> {
        self.question_suffix(0)?;
        self.counts.answers += 1;
        self.record(TTL, data)
    }

    /// Writes the SOA record that lets resolvers cache an empty answer, unless long names leave no room for it.
    fn negative_soa(&mut self, zone: &Zone, request: &Request) -> Result<(), ProtoError> {
        let start = self.encoder.len();
        self.question_suffix(name_bytes(&request.question.name) - name_bytes(&zone.apex))?;
        self.record(NEGATIVE_TTL, &soa(zone))?;
        if self.encoder.len() <= self.limit {
            self.counts.authorities += 1;
        } else {
            self.encoder.set_offset(start);
            self.encoder.trim();
        }
        Ok(())
    }

    /// Writes a pointer to the question's name without its first `skipped` bytes.
    fn question_suffix(&mut self, skipped: usize) -> Result<(), ProtoError> {
        self.encoder.emit_u16(pointer(QUESTION_OFFSET + skipped).ok_or("the question is too long")?)
    }

    /// Writes the part of a record that follows its owner name.
    fn record(&mut self, ttl: u32, data: &RData) -> Result<(), ProtoError> {
        let encoder = &mut self.encoder;
        data.record_type().emit(encoder)?;
        DNSClass::IN.emit(encoder)?;
        encoder.emit_u32(ttl)?;
        let place = encoder.place::<u16>()?;
        data.emit(encoder)?;
        let length = u16::try_from(encoder.len_since_place(&place)).map_err(|_| "the record is too long")?;
        place.replace(encoder, length)
    }
}

/// The compression pointer to a name at `offset`, if a pointer can reach that far.
fn pointer(offset: usize) -> Option<u16> {
    u16::try_from(offset).ok().filter(|offset| offset & POINTER == 0).map(|offset| offset | POINTER)
}

/// The size of an uncompressed name.
fn name_bytes(name: &Name) -> usize {
    name.iter().map(|label| 1 + label.len()).sum::<usize>() + 1
}

/// The size of an A or AAAA record without its owner name.
fn address_bytes(ip: IpAddr) -> usize {
    RECORD_FIELDS_BYTES + if ip.is_ipv4() { 4 } else { 16 }
}

#[cfg(test)]
mod tests;
