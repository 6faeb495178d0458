//! The first packets of both protocols.

use super::super::mysql_packets::{self as mysql, Greeting};
use super::super::postgres_packets::{self as postgres, FirstAnswer, FirstPacket};
use super::super::refusal::LoginRefusal;
use crate::dev::random::Xorshift;

#[test]
fn first_packets_of_postgres() {
    let table = [
        (8, 80877103, Some(FirstPacket::Tls)),
        (9, 80877103, None),
        (8, 80877104, Some(FirstPacket::GssEncryption)),
        (15, 80877102, None),
        (16, 80877102, Some(FirstPacket::Cancel)),
        (268, 80877102, Some(FirstPacket::Cancel)),
        (269, 80877102, None),
        (0, 0x3_0000, None),
        (40, 0x3_0000, Some(FirstPacket::Startup)),
        (10_004, 0x3_0002, Some(FirstPacket::Startup)),
        (10_005, 0x3_0000, None),
        (296, 0x2_0000, None),
        (u32::from_be_bytes(*b"GET "), u32::from_be_bytes(*b"/ HT"), None),
    ];
    for (len, code, kind) in table {
        let head = (u64::from(len) << 32 | u64::from(code)).to_be_bytes();
        assert_eq!(postgres::first_packet(head).ok(), kind.map(|kind| (kind, len as usize)), "{len} {code}");
    }
}

#[test]
fn first_answers_of_postgres() {
    let stopping = postgres::error(&LoginRefusal::Closing);
    let after_version = [&b"v\0\0\0\x0c\0\x03\0\0\0\0\0\0"[..], &stopping].concat();
    let table = [
        (&b"R"[..], FirstAnswer::ForClient),
        (&stopping, FirstAnswer::NotReady),
        (&after_version, FirstAnswer::NotReady),
        (&postgres::error(&LoginRefusal::TooMany(1)), FirstAnswer::Full),
        (&postgres::error(&LoginRefusal::NoTls), FirstAnswer::ForClient),
        (b"Ecould not fork", FirstAnswer::ForClient),
    ];
    for (bytes, answer) in table {
        assert_eq!(postgres::first_answer(bytes), answer, "{bytes:?}");
    }
    for len in 0..after_version.len() {
        assert_eq!(postgres::first_answer(&after_version[..len]), FirstAnswer::Incomplete);
    }
}

#[test]
fn first_packets_of_mysql() {
    let error = |refusal| mysql::error(&refusal, 0).split_off(mysql::HEADER_LEN);
    let table = [
        (&b"\x0a9.1.0\0\x01\x02\0\0salt"[..], Greeting::Hello { thread_id: 0x201 }),
        (b"\x0a9.1.0\0\x01", Greeting::ForClient),
        (&error(LoginRefusal::Closing), Greeting::Stopping),
        (&error(LoginRefusal::TooMany(1)), Greeting::Full),
        (&error(LoginRefusal::BadPacket), Greeting::ForClient),
        (b"", Greeting::ForClient),
    ];
    for (payload, greeting) in table {
        assert_eq!(mysql::greeting(payload), greeting, "{payload:?}");
    }
    assert_eq!([&b"\x85\xae"[..], b"\x85\xa6", b"\xff"].map(mysql::asks_for_tls), [true, false, false]);
    // A client cannot begin with a header of the PROXY protocol, in either version.
    let headers = [*b"\x20\0\0\x01", *b"\x20\0\0\0", *b"\0\0\x02\x01", *b"PROX", *b"\r\n\r\n"];
    assert_eq!(headers.map(|header| mysql::payload_len(header, 1)), [Some(32), None, None, None, None]);
}

#[test]
fn proxy_headers_name_the_client() {
    let table = [
        ("192.0.2.1:9", "[::ffff:192.0.2.2]:3306", "PROXY TCP4 192.0.2.1 192.0.2.2 9 3306\r\n"),
        ("[2001:db8::1]:9", "[2001:db8::2]:3306", "PROXY TCP6 2001:db8::1 2001:db8::2 9 3306\r\n"),
    ];
    for (client, endpoint, header) in table {
        assert_eq!(mysql::proxy_header(client.parse().unwrap(), endpoint.parse().unwrap()), header);
    }
}

#[test]
fn garbage_gets_a_bounded_answer() {
    let samples = [
        postgres::SSL_REQUEST.to_vec(),
        postgres::startup("ada"),
        postgres::error(&LoginRefusal::Closing),
        b"v\0\0\0\x04E\0\0\0\x04".to_vec(),
        mysql::error(&LoginRefusal::Closing, 0),
        b"\x0a9.1.0\0\x01\x02\0\0salt".to_vec(),
    ];
    let mut random = Xorshift::new(1);
    for _ in 0..50_000 {
        let mut bytes = samples[random.index(samples.len())].clone();
        for _ in 0..random.index(4) {
            let at = random.index(bytes.len().min(12));
            bytes[at] = [0, 3, 0xff, random.next() as u8][random.index(4)];
        }
        // A verdict does not depend on where the network has cut the bytes.
        let part = &bytes[..random.index(bytes.len() + 1)];
        let early = postgres::first_answer(part);
        assert!(early == FirstAnswer::Incomplete || early == postgres::first_answer(&bytes), "{bytes:?}");
        let early = mysql::greeting(part);
        assert!(early == Greeting::ForClient || early == mysql::greeting(&bytes), "{bytes:?}");
        if let Ok((_, len)) = postgres::first_packet(*bytes.first_chunk().unwrap()) {
            assert!((8..=10_004).contains(&len), "{bytes:?}");
        }
        assert!(mysql::payload_len(*bytes.first_chunk().unwrap(), bytes[3]).is_none_or(|len| len <= 72 << 10));
    }
}

#[test]
fn direct_tls_must_name_the_protocol() {
    use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, crypto};
    for (names, is_named) in [(&[][..], false), (&["h2"], false), (&["h2", "postgresql"], true)] {
        let config = ClientConfig::builder_with_provider(crypto::aws_lc_rs::default_provider().into());
        let config = config.with_safe_default_protocol_versions().unwrap();
        let mut config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
        config.alpn_protocols = names.iter().map(|&name| name.into()).collect();
        let mut hello = Vec::new();
        ClientConnection::new(config.into(), "localhost".try_into().unwrap()).unwrap().write_tls(&mut hello).unwrap();
        assert_eq!(postgres::names_postgres(&hello), Some(is_named));
        assert!((0..hello.len()).all(|len| postgres::names_postgres(&hello[..len]).is_none()));
    }
}

#[test]
fn only_the_applications_name_makes_a_group() {
    let packet = b"\0\0\0\0\0\x03\0\0user\0application_name\0sticky\0x\0application_name\0pg_dump\0\0";
    assert_eq!(postgres::group(packet), Some(&b"pg_dump"[..]));
    assert_eq!(postgres::group(&postgres::startup("pg_dump")), None);
    for packet in crate::dev::random::mutations(packet) {
        let named = postgres::group(&packet).map(|name| [b"application_name\0", name].concat());
        assert!(named.is_none_or(|named| packet.windows(named.len()).any(|part| part == named)));
    }
}
