//! Tests of size limits, and of malformed queries, against hickory's decoder.

use std::net::{Ipv4Addr, Ipv6Addr};

use coracle_test_support::variables;
use hickory_proto::op::{Message, MessageType, Query};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;

fn query(name: &str, kind: RecordType, has_edns: bool) -> Vec<u8> {
    let mut message = Message::query();
    message.metadata.id = 7;
    message.add_query(Query::query(absolute_name(name).unwrap(), kind));
    if has_edns {
        let mut edns = Edns::new();
        edns.options_mut().insert(EdnsOption::Unknown(10, vec![1; 8]));
        message.set_edns(edns);
    }
    message.to_vec().unwrap()
}

/// Targets with IPv4 addresses, IPv6 addresses and host names. Some share an address.
fn endpoints(count: u16) -> Arc<Endpoints> {
    let host = |n: u16| match n % 4 {
        0 | 1 => Host::Ip(Ipv4Addr::from_bits(u32::from(n / 2)).into()),
        2 => Host::Ip(Ipv6Addr::from_bits(n.into()).into()),
        _ => Host::Name(format!("host-{n}.example").into()),
    };
    Arc::new((1..=count).map(|n| Target { host: host(n), port: n, weight: 1000 }).collect())
}

fn decoded(zone: &Zone, query: &[u8], answer: &Answer, limit: u16) -> (Message, usize) {
    let encoded = encode(zone, &Request::parse(query).unwrap(), answer, limit).unwrap();
    assert!(encoded.message.len() <= limit.into(), "{} bytes exceed {limit}", encoded.message.len());
    let message = Message::from_vec(&encoded.message).unwrap();
    assert_eq!(message.truncation, encoded.is_truncated);
    (message, encoded.message.len())
}

#[test]
fn truncated_srv_answers_keep_the_first_records_with_their_addresses() {
    let zone = Zone::new("coracle").unwrap();
    let all = endpoints(20_000);
    for limit in (512..700).chain([1232, 4096, 30_000, u16::MAX]) {
        let query = query("web.service.coracle", RecordType::SRV, limit % 2 == 0);
        let (message, size) = decoded(&zone, &query, &Answer::Records(all.clone()), limit);
        // Beyond the reach of pointers, room is reserved for whole names, although some can be compressed.
        let slack = if limit <= 4096 { 150 } else { usize::from(limit) / 10 };
        assert!(message.truncation, "{size} of {limit} bytes");
        assert!(usize::from(limit) - size < slack, "{size} of {limit} bytes");
        let mut addresses = BTreeSet::new();
        for (record, target) in message.answers.iter().zip(&all.targets) {
            let RData::SRV(srv) = &record.data else { panic!("{record}") };
            assert_eq!((srv.port, srv.weight), (target.port, 64_000));
            if let Host::Ip(ip) = target.host {
                addresses.insert((srv.target.clone(), ip));
            }
        }
        let additionals = message.additionals.iter().map(|it| (it.name.clone(), it.data.ip_addr().unwrap()));
        assert_eq!(message.additionals.len(), addresses.len());
        assert_eq!(additionals.collect::<BTreeSet<_>>(), addresses);
    }
}

#[test]
fn address_answers_fill_the_limit_in_random_order() {
    let zone = Zone::new("coracle").unwrap();
    let answer = Answer::Records(endpoints(20_000));
    for (kind, limit, expected) in
        [(RecordType::A, 512, 29), (RecordType::A, u16::MAX, 4093), (RecordType::AAAA, u16::MAX, 2339)]
    {
        let query = query("web.service.coracle", kind, false);
        let [first, second] = [(); 2].map(|()| decoded(&zone, &query, &answer, limit).0);
        let distinct: BTreeSet<_> = first.answers.iter().map(|it| it.data.ip_addr()).collect();
        assert_eq!((distinct.len(), first.truncation), (expected, true));
        assert_ne!(first.answers, second.answers);
    }
}

#[test]
fn the_longest_names_fit_into_512_bytes() {
    let domain = ["d".repeat(63), "d".repeat(63), "d".repeat(63), "d".repeat(8)].join(".");
    let zone = Zone::new(&domain).unwrap();
    let error = Answer::Error { code: ResponseCode::Refused, info: PROHIBITED, reason: "é".repeat(300) };
    let longest = format!("{}.service.{domain}", "s".repeat(44));
    // Names in another case cannot be compressed.
    for name in [longest.to_uppercase(), longest] {
        let denied =
            Answer::Error { code: ResponseCode::NXDomain, info: PROHIBITED, reason: "x".repeat(300) };
        let alias = |labels| {
            Answer::Alias(
                absolute_name(&vec!["z".repeat(62); labels].join(".")).unwrap(),
                vec![[10, 0, 0, 1].into(); 40],
            )
        };
        for answer in
            [&error, &denied, &alias(1), &alias(4), &Answer::NoSuchName, &Answer::Records(endpoints(9))]
        {
            for kind in [RecordType::A, RecordType::SRV, RecordType::TXT] {
                decoded(&zone, &query(&name, kind, true), answer, 512);
            }
        }
    }
    decoded(&zone, &query(&domain.to_uppercase(), RecordType::SOA, true), &Answer::Apex, 512);
}

#[test]
fn cut_or_padded_queries_and_responses_are_dropped() {
    let whole = query("web.service.coracle", RecordType::A, true);
    assert!(Request::parse(&whole).is_some());
    for length in 0..whole.len() {
        assert!(Request::parse(&whole[..length]).is_none(), "{length} bytes");
    }
    assert!(Request::parse(&[&whole[..], &[0]].concat()).is_none());
    let response = Message::from_vec(&whole).unwrap().into_response().to_vec().unwrap();
    assert!(Request::parse(&response).is_none());
    let pointer_loop = [&whole[..QUESTION_OFFSET], &[0xC0, 12, 0, 1, 0, 1]].concat();
    assert!(Request::parse(&pointer_loop).is_none());
}

#[test]
fn edns_options_are_ignored_but_must_have_valid_lengths() {
    let plain = query("coracle", RecordType::SOA, false);
    let with_options = |options: &[u8]| {
        let record = [0, 0, 41, 0x05, 0x00, 0, 0, 0x80, 0, 0, u8::try_from(options.len()).unwrap()];
        Request::parse(&[&plain[..11], &[1], &plain[12..], &record, options].concat())
    };
    // A client subnet without an address family, and an empty option.
    let request = with_options(&[0, 8, 0, 4, 0, 0, 0, 0, 0, 3, 0, 0]).unwrap();
    assert_eq!((request.udp_limit(), request.unsupported), (1280, None));
    assert!(request.edns.unwrap().flags().dnssec_ok);
    for options in [&[0][..], &[0, 99, 0], &[0, 99, 0, 5, 1, 2, 3, 4], &[0, 99, 0, 0, 7]] {
        assert!(with_options(options).is_none(), "{options:?}");
    }
}

#[test]
fn any_gets_a_type_that_the_name_has() {
    let zone = Zone::new("coracle").unwrap();
    let query = query("web.service.coracle", RecordType::ANY, false);
    for (host, kind) in [
        (Host::Ip(Ipv4Addr::LOCALHOST.into()), RecordType::A),
        (Host::Ip(Ipv6Addr::LOCALHOST.into()), RecordType::AAAA),
        (Host::Name("web-1".into()), RecordType::SRV),
    ] {
        let answer = Answer::Records(Arc::new(Endpoints::from_iter([Target { host, port: 80, weight: 1 }])));
        let (response, _) = decoded(&zone, &query, &answer, 512);
        assert_eq!(response.answers.iter().map(|it| it.data.record_type()).collect::<Vec<_>>(), [kind]);
    }
}

/// Checks that the server reads a plain query as hickory's decoder of whole messages does.
fn assert_agrees_with_hickory(packet: &[u8], request: Option<&Request>) {
    let Ok(message) = Message::from_vec(packet) else { return };
    if let Some(request) = request.filter(|it| it.unsupported.is_none()) {
        let fields = |edns: &Edns| (edns.max_payload(), edns.version(), edns.flags().dnssec_ok);
        assert_eq!(message.queries, std::slice::from_ref(&request.question), "{packet:?}");
        assert_eq!(message.edns.as_ref().map(fields), request.edns.as_ref().map(fields), "{packet:?}");
    }
    let is_plain = message.message_type == MessageType::Query
        && message.queries.len() == 1
        && message.all_sections().next().is_none();
    // hickory also accepts trailing bytes and malformed options, which it does not write back.
    if is_plain && message.to_vec().is_ok_and(|encoded| encoded == packet) {
        assert!(request.is_some(), "{packet:?}");
    }
}

#[test]
fn mutated_queries_are_dropped_or_get_a_valid_response() {
    let seed = variables::seed();
    println!("CORACLE_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let zone = Zone::new("coracle").unwrap();
    let records = endpoints(12);
    let originals = [
        query("_http._tcp.web.service.v2.tag.east.zone.coracle", RecordType::SRV, true),
        query("7f000001.addr.coracle", RecordType::A, false),
        query("pg.leader.coracle", RecordType::AAAA, true),
    ];
    let mut dropped = 0;
    let mut answered = 0;
    for original in originals.iter().cycle().take(30_000) {
        let mut packet = original.clone();
        for _ in 0..random.random_range(1..4) {
            let at = random.random_range(0..packet.len());
            match random.random_range(0..7) {
                0 => packet[at] = random.random(),
                1 => packet[at] = [0, 1, 41, 63, 64, 0xC0, 0xFF][random.random_range(0..7)],
                2 => packet[at] ^= 1 << random.random_range(0..8),
                3 => packet.insert(at, random.random()),
                4 => drop(packet.splice(at..at, [0xC0, random.random_range(0..40)])),
                5 => packet.extend_from_within(at..),
                _ => packet.truncate(at + 1),
            }
        }
        let request = Request::parse(&packet);
        assert_agrees_with_hickory(&packet, request.as_ref());
        let Some(request) = request else {
            dropped += 1;
            continue;
        };
        let answer = match zone.subject(&request.question.name) {
            crate::names::Subject::OutsideZone => {
                Answer::Error { code: ResponseCode::Refused, info: NOT_AUTHORITATIVE, reason: String::new() }
            }
            crate::names::Subject::Unknown => Answer::NoSuchName,
            _ => Answer::Records(records.clone()),
        };
        let (response, _) = decoded(&zone, &packet, &answer, request.udp_limit());
        assert_eq!((response.id, &response.queries[..]), (request.metadata.id, &[request.question][..]));
        answered += 1;
    }
    assert!(dropped > 1000, "{dropped} dropped, {answered} answered");
    assert!(answered > 1000, "{dropped} dropped, {answered} answered");
}
