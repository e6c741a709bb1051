//! Tests against a fake ZooKeeper server that implements only what the load generator uses.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf, BufMut, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::load::{Plan, offer, prepare};
use crate::workload::{Shape, Workload};
use crate::zookeeper::ZooKeeper;

const SHAPE: Shape = Shape { clients: 3, keys: 20, value_bytes: 40, sessions: 10 };

/// Runs a short load against a fake server that stores its nodes in `tree`.
fn load(workload: Workload, tree: Tree) {
    super::on_one_thread(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let host = listener.local_addr().unwrap().to_string();
        tokio::task::spawn_local(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::task::spawn_local(zookeeper(stream, tree.clone()));
            }
        });
        let service = ZooKeeper::new(&[host], SHAPE);
        if let Some(found) = workload.initial_data() {
            prepare(&service, found, SHAPE).await.unwrap();
        }
        let warmup = Duration::from_millis(10);
        let window = Duration::from_millis(200);
        let tally = offer(&service, Plan { workload, shape: SHAPE, warmup, window, rate: None }, || {})
            .await
            .unwrap();
        assert_eq!(tally.errors, [].into(), "{workload:?}");
        let done = tally.latencies.len() * workload.operations();
        assert!(done > 10, "{workload:?}: {done} operations");
    });
}

/// Node to its value and version.
type Tree = Rc<RefCell<BTreeMap<String, (Vec<u8>, i32)>>>;

async fn zookeeper(mut stream: TcpStream, tree: Tree) {
    let mut places = 0;
    let mut opened = false;
    while let Ok(length) = stream.read_u32().await {
        let mut request = BytesMut::zeroed(length as usize);
        stream.read_exact(&mut request).await.unwrap();
        let mut answer = BytesMut::new();
        if opened {
            let number = request.get_i32();
            let what = request.get_i32();
            places += 1;
            let (code, body) = answered(what, request, &tree, places);
            // Interleave a watch event with the responses.
            answer.put_i32(16);
            answer.put_i32(-1);
            answer.put_bytes(0, 12);
            answer.put_u32(u32::try_from(16 + body.len()).unwrap());
            answer.put_i32(number);
            answer.put_i64(1);
            answer.put_i32(code);
            answer.put_slice(&body);
        } else {
            opened = true;
            answer.put_u32(36);
            answer.put_i32(0);
            answer.put_i32(30_000);
            answer.put_i64(0x77);
            answer.put_i32(16);
            answer.put_bytes(0, 16);
        }
        if stream.write_all(&answer).await.is_err() {
            return;
        }
    }
}

fn answered(what: i32, mut request: BytesMut, tree: &Tree, places: u64) -> (i32, Vec<u8>) {
    let mut tree = tree.borrow_mut();
    let text = |request: &mut BytesMut| {
        let length = request.get_u32() as usize;
        request.split_to(length).to_vec()
    };
    let mut body = Vec::new();
    if matches!(what, 11 | -11) {
        return (0, body);
    }
    let path = String::from_utf8(text(&mut request)).unwrap();
    match what {
        1 => {
            let value = text(&mut request);
            let sequential = request.len() > 4 && (&request[request.len() - 4..]).get_i32() == 3;
            let path = if sequential { format!("{path}{places:010}") } else { path };
            if tree.contains_key(&path) {
                return (-110, body);
            }
            body.put_u32(u32::try_from(path.len()).unwrap());
            body.put_slice(path.as_bytes());
            tree.insert(path, (value, 0));
        }
        2 => {
            if tree.remove(&path).is_none() {
                return (-101, body);
            }
        }
        4 => {
            let Some((value, _)) = tree.get(&path) else { return (-101, body) };
            body.put_u32(u32::try_from(value.len()).unwrap());
            body.put_slice(value);
            body.put_bytes(0, 68);
        }
        5 => {
            let value = text(&mut request);
            let expected = request.get_i32();
            let Some(node) = tree.get_mut(&path) else { return (-101, body) };
            if expected != -1 && expected != node.1 {
                return (-103, body);
            }
            *node = (value, node.1 + 1);
            body.put_bytes(0, 32);
            body.put_i32(node.1);
            body.put_bytes(0, 32);
        }
        8 => {
            let prefix = format!("{path}/");
            body.put_i32(
                i32::try_from(tree.keys().filter(|node| node.starts_with(&prefix)).count()).unwrap(),
            );
        }
        9 => {}
        _ => return (-6, body),
    }
    (0, body)
}

#[test]
fn zookeeper_runs_the_common_workloads() {
    use Workload::{Cas, Get, Lock, Mixed, Put, Renew, StaleGet};
    for workload in [Put, Get, StaleGet, Mixed, Cas, Lock, Renew] {
        assert!(ZooKeeper::does(workload));
        let tree = Tree::default();
        load(workload, tree.clone());
        let held = tree.borrow().keys().filter(|path| path.contains("/place-")).count();
        assert_eq!(held, 0, "{workload:?}");
    }
}
