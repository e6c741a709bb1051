//! Replays `testdata/v2/*.txt`, which holds responses recorded from etcd 3.4.23. A node must return the same.
//! `CORACLE_ETCD_V2=PROGRAM` replays them against an etcd that has `--enable-v2`, and `CORACLE_REWRITE=1` then records its responses.
//!
//! A request is a line `METHOD PATH FORM`. The next line is its response: status, `X-Etcd-Index`, body.
//! `bob= GET PATH` starts a wait, and `bob?` reads its next result. Each conversation begins at index 10. TTLs are
//! rounded up to a multiple of a thousand.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::Stdio;

use coracle_test_support::variables;
use coracle_test_support::wait::{self, TIMEOUT};
use tokio::process::{Child, Command};

use super::{FORM, index};
use crate::support::client::{Client, Frames, RawResponse};
use crate::support::server::start;

const BEGIN: u64 = 10;

#[tokio::test]
async fn responses_match_those_recorded_from_etcd() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/v2");
    let files: Vec<_> = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    assert!(!files.is_empty());
    for file in files {
        let recorded = std::fs::read_to_string(&file).unwrap();
        let played = if let Some(program) = variables::read::<String>("CORACLE_ETCD_V2") {
            let data = tempfile::tempdir().unwrap();
            let (_etcd, address) = etcd(&program, data.path()).await;
            let played = play(address, &recorded).await;
            if variables::should_rewrite() {
                std::fs::write(&file, played).unwrap();
                continue;
            }
            played
        } else {
            let server = start(|config| config.request_timeout = "1m".parse().unwrap()).await;
            play(server.address, &recorded).await
        };
        for (number, (played, recorded)) in (1..).zip(played.lines().zip(recorded.lines())) {
            assert_eq!(played, recorded, "{}:{number}", file.display());
        }
        assert_eq!(played.len(), recorded.len(), "{}", file.display());
    }
}

async fn play(address: SocketAddr, conversation: &str) -> String {
    let mut client = Client::connect(address).await;
    while index(&client.put("/v2/keys/_begin", b"").await) < BEGIN {}
    let mut waiting = BTreeMap::new();
    let mut played = String::new();
    for line in conversation.lines().filter(|line| !line.starts_with("  ")) {
        let _ = writeln!(played, "{line}");
        let answer = match line.split(' ').collect::<Vec<_>>()[..] {
            [""] | ["#", ..] => continue,
            [name] => {
                let frames: &mut Frames =
                    waiting.get_mut(name.trim_end_matches('?')).expect("somebody who waits");
                frames.line().await.unwrap_or_else(|| "(the end)".to_owned())
            }
            [name, method, path] if name.ends_with('=') => {
                let frames = Frames::open(address, method, path, &[]).await;
                let head = said(&frames.head);
                waiting.insert(name.trim_end_matches('='), frames);
                head
            }
            [method, path, ref form @ ..] => {
                said(&client.call(method, path, FORM, form.concat().as_bytes()).await)
            }
            [] => unreachable!(),
        };
        let _ = writeln!(played, "  {}", timeless(answer.trim_end()));
    }
    played
}

fn said(answer: &RawResponse) -> String {
    format!("{} {} {}", answer.status, answer.header("x-etcd-index").unwrap_or("-"), answer.text())
}

fn timeless(answer: &str) -> String {
    let mut parts = answer.split(r#""expiration":""#);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (instant, rest) = part.split_once('"').unwrap();
        instant.parse::<coracle_api::Instant>().unwrap();
        text.push_str(r#""expiration":"<time>""#);
        match rest.strip_prefix(r#","ttl":"#).and_then(|rest| rest.split_once(',')) {
            Some((ttl, rest)) => {
                let _ =
                    write!(text, r#","ttl":{},{rest}"#, ttl.parse::<u64>().unwrap().next_multiple_of(1_000));
            }
            None => text.push_str(rest),
        }
    }
    text
}

async fn etcd(program: &str, data: &Path) -> (Child, SocketAddr) {
    let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [address, peer] = ports.map(|port| port.local_addr().unwrap());
    let flags = format!(
        "--enable-v2 --listen-client-urls=http://{address} --advertise-client-urls=http://{address} \
         --listen-peer-urls=http://{peer} --initial-advertise-peer-urls=http://{peer} --initial-cluster=default=http://{peer}"
    );
    let mut command = Command::new(program);
    command.args(flags.split(' ')).current_dir(data).stderr(Stdio::null()).kill_on_drop(true);
    let child = command.spawn().unwrap();
    let listens = async {
        wait::until("etcd listens", async || tokio::net::TcpStream::connect(address).await).await;
    };
    tokio::time::timeout(TIMEOUT, listens).await.expect("etcd listens");
    (child, address)
}
