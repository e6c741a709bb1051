//! Parses a DNS query. Only the header, the question and an EDNS record are decoded, whatever else a message claims to
//! contain.

use hickory_proto::op::{Edns, Header, MessageType, Metadata, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

/// The longest message that is read. A query needs at most 271 bytes and its EDNS options.
pub const MAX_QUERY_BYTES: usize = 1232;
/// The longest UDP response, if the client accepts that much. It bounds amplification and IP fragmentation.
pub const MAX_UDP_BYTES: u16 = 4096;
/// The longest UDP response without EDNS.
const PLAIN_UDP_BYTES: u16 = 512;
/// An EDNS record starts with the root name and type 41.
const EDNS_START: [u8; 3] = [0, 0, 41];
/// The DO bit, in the first byte of the EDNS flags.
const DNSSEC_OK: u8 = 0x80;
/// A record with the root name and no data.
const MIN_RECORD_BYTES: usize = 11;

#[derive(Debug)]
pub struct Request {
    pub metadata: Metadata,
    pub question: Query,
    pub edns: Option<Edns>,
    /// The response code and the reason, if this is a kind of request that the server does not support.
    pub unsupported: Option<(ResponseCode, &'static str)>,
}

impl Request {
    /// Returns `None` for a message that gets no response: it is malformed, or is itself a response.
    pub fn parse(message: &[u8]) -> Option<Self> {
        if message.len() > MAX_QUERY_BYTES {
            return None;
        }

        let mut decoder = BinDecoder::new(message);
        let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
        if metadata.message_type != MessageType::Query || counts.queries != 1 {
            return None;
        }
        let question = Query::read(&mut decoder).ok()?;

        let only_additionals = counts.answers == 0 && counts.authorities == 0;
        let has_edns =
            only_additionals && counts.additionals > 0 && message[decoder.index()..].starts_with(&EDNS_START);
        let edns = if has_edns { Some(read_edns(&mut decoder)?) } else { None };
        let has_other_records = !only_additionals || counts.additionals > u16::from(has_edns);
        let has_valid_rest =
            if has_other_records { decoder.len() >= MIN_RECORD_BYTES } else { decoder.is_empty() };
        if !has_valid_rest {
            return None;
        }

        let unsupported = if metadata.op_code != OpCode::Query {
            Some((ResponseCode::NotImp, "only queries are supported"))
        } else if edns.as_ref().is_some_and(|edns| edns.version() > 0) {
            Some((ResponseCode::BADVERS, "only EDNS version 0 is supported"))
        } else if matches!(question.query_type, RecordType::AXFR | RecordType::IXFR) {
            Some((ResponseCode::Refused, "zone transfers are not supported"))
        } else if question.query_class != DNSClass::IN {
            Some((ResponseCode::Refused, "only the class IN is supported"))
        } else if has_other_records {
            Some((ResponseCode::Refused, "signed queries and queries with records are not supported"))
        } else {
            None
        };
        Some(Self { metadata, question, edns, unsupported })
    }

    /// The size limit of a response over UDP.
    pub fn udp_limit(&self) -> u16 {
        self.edns.as_ref().map_or(0, Edns::max_payload).clamp(PLAIN_UDP_BYTES, MAX_UDP_BYTES)
    }
}

/// Reads an EDNS record, and skips its options because the server supports none. hickory's decoder would log a warning
/// for each malformed option, and reject a query for the contents of an option that must be ignored.
fn read_edns(decoder: &mut BinDecoder<'_>) -> Option<Edns> {
    let fields = decoder.read_slice(MIN_RECORD_BYTES).ok()?.unverified();
    let [_, _, _, size @ .., _extended_code, version, flags, _, length_high, length_low] =
        *<&[u8; MIN_RECORD_BYTES]>::try_from(fields).ok()?;
    let mut options =
        decoder.read_slice(u16::from_be_bytes([length_high, length_low]).into()).ok()?.unverified();
    while let [_, _, length_high, length_low, ref rest @ ..] = *options {
        options = rest.get(u16::from_be_bytes([length_high, length_low]).into()..)?;
    }
    let mut edns = Edns::new();
    edns.set_max_payload(u16::from_be_bytes(size)).set_version(version).set_dnssec_ok(flags & DNSSEC_OK != 0);
    options.is_empty().then_some(edns)
}
