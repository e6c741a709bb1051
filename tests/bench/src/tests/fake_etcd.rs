//! A fake etcd server that implements only what the load generator uses. It can inject one kind of wrong response.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::net::TcpStream;

use super::fake::listen;
use crate::grpc::take_message;
use crate::protobuf::{self, Message};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    RevisionStands,
    KeepsNothing,
    KeepsTheFirst,
    CutsValues,
    ReadsThePast,
    ComparesTrue,
    ComparesFalse,
    PutsWhenRefused,
    RenewsAnother,
    RenewsShorter,
    TellsTwice,
    SkipsEvents,
}

#[derive(Default)]
pub struct State {
    pub fault: Option<Fault>,
    /// Key to its revision and value.
    pub keys: BTreeMap<Vec<u8>, (u64, Vec<u8>)>,
    /// All puts, in order: the first has revision 1.
    pub puts: Vec<(Vec<u8>, Vec<u8>)>,
    /// The puts that the node knows of, if not all, until it is asked for a range.
    pub lags_at: Option<usize>,
    pub deleted: u64,
    /// Transactions.
    pub tries: u64,
    pub ranges: u64,
    pub longest: usize,
    pub leases: u64,
    pub opened: u64,
    pub ttl: u64,
    /// Lease to how often it was renewed.
    pub renewed: BTreeMap<u64, u64>,
}

pub type Shared = Rc<RefCell<State>>;

/// Serves until the local task set is dropped; returns `host:port`.
pub async fn serve(state: Shared) -> String {
    listen(move |stream| converse(stream, state.clone())).await
}

async fn converse(stream: TcpStream, state: Shared) {
    let Ok(mut connection) = h2::server::handshake(stream).await else { return };
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        let state = state.clone();
        tokio::task::spawn_local(async move {
            let method = request.uri().path().to_owned();
            let mut body = request.into_body();
            let mut received = BytesMut::new();
            let mut sender = respond.send_response(http::Response::new(()), false).unwrap();
            while let Some(Ok(chunk)) = body.data().await {
                let _ = body.flow_control().release_capacity(chunk.len());
                received.extend_from_slice(&chunk);
                while let Some(message) = take_message(&mut received).unwrap() {
                    if method == "/etcdserverpb.Watch/Watch" {
                        return tell(&mut sender, &state).await;
                    }
                    let answer = state.borrow_mut().answer(&method, &message);
                    if sender.send_data(framed(&answer), false).is_err() {
                        return;
                    }
                }
            }
            let status = (http::HeaderName::from_static("grpc-status"), "0".parse().unwrap());
            let _ = sender.send_trailers(http::HeaderMap::from_iter([status]));
        });
    }
}

fn framed(message: &Message) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.as_bytes().len()).unwrap());
    frame.put_slice(message.as_bytes());
    frame.freeze()
}

/// Sends the watch creation response and then the puts, with several events per response when available.
async fn tell(sender: &mut h2::SendStream<Bytes>, state: &Shared) {
    let mut from = state.borrow().lags_at.unwrap_or(state.borrow().puts.len());
    let mut answer = Message::default().number(3, 1);
    while sender.send_data(framed(&answer), false).is_ok() {
        while state.borrow().puts.len() == from {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        answer = Message::default();
        for (revision, (key, value)) in (1..).zip(&state.borrow().puts).skip(from) {
            let event = Message::default().message(2, &state.borrow().entry(key, revision, value));
            let times = match state.borrow().fault {
                Some(Fault::TellsTwice) => 2,
                Some(Fault::SkipsEvents) if revision % 2 == 0 => 0,
                _ => 1,
            };
            for _ in 0..times {
                answer = answer.message(11, &event);
            }
        }
        from = state.borrow().puts.len();
    }
}

impl State {
    fn answer(&mut self, method: &str, message: &[u8]) -> Message {
        let first = || protobuf::number(message, 1).unwrap();
        match method {
            "/etcdserverpb.KV/Put" => self.put(message),
            "/etcdserverpb.KV/Range" => self.range(message),
            "/etcdserverpb.KV/Txn" => self.txn(message),
            "/etcdserverpb.Lease/LeaseGrant" => {
                self.ttl = first();
                self.opened += 1;
                self.leases += 1;
                Message::default().number(2, self.opened)
            }
            "/etcdserverpb.Lease/LeaseKeepAlive" => {
                *self.renewed.entry(first()).or_default() += 1;
                let lease = first() + u64::from(self.has(Fault::RenewsAnother));
                Message::default()
                    .number(2, lease)
                    .number(3, self.ttl - u64::from(self.has(Fault::RenewsShorter)))
            }
            "/etcdserverpb.Lease/LeaseRevoke" => {
                self.leases -= 1;
                Message::default()
            }
            other => panic!("{other} is not asked for"),
        }
    }

    fn has(&self, fault: Fault) -> bool {
        self.fault == Some(fault)
    }

    fn revision(&self) -> u64 {
        if self.has(Fault::RevisionStands) { 1 } else { self.puts.len() as u64 }
    }

    fn entry(&self, key: &[u8], revision: u64, value: &[u8]) -> Message {
        let value = &value[..value.len() - usize::from(self.has(Fault::CutsValues))];
        Message::default().bytes(1, key).number(3, revision).bytes(5, value)
    }

    fn put(&mut self, put: &[u8]) -> Message {
        let key = bytes(put, 1).to_vec();
        let value = bytes(put, 2).to_vec();
        self.puts.push((key.clone(), value.clone()));
        if !(self.has(Fault::KeepsNothing) || self.has(Fault::KeepsTheFirst) && self.keys.contains_key(&key))
        {
            self.keys.insert(key, (self.revision(), value));
        }
        self.longest = self.longest.max(self.keys.len());
        header(self.revision())
    }

    fn range(&mut self, range: &[u8]) -> Message {
        self.ranges += 1;
        self.lags_at = None;
        let first = bytes(range, 1);
        let end = bytes(range, 2);
        let limit = protobuf::number(range, 3).unwrap();
        let end = if end.is_empty() { [first, b"\0"].concat() } else { end.to_vec() };
        let found: Vec<_> = self.keys.range(first.to_vec()..end).collect();
        let limit = if limit == 0 { found.len() } else { usize::try_from(limit).unwrap() };
        let past = self.has(Fault::ReadsThePast) && self.ranges.is_multiple_of(2);
        let mut answer = header(self.revision() - u64::from(past));
        for (key, (revision, value)) in found.iter().take(limit) {
            answer = answer.message(2, &self.entry(key, *revision, value));
        }
        answer.number(3, u64::from(found.len() > limit)).number(4, found.len() as u64)
    }

    fn txn(&mut self, txn: &[u8]) -> Message {
        self.tries += 1;
        let compare = bytes(txn, 1);
        let then = bytes(txn, 2);
        assert_eq!(protobuf::number(compare, 2).unwrap(), 2, "the modification revision is compared");
        let key = bytes(compare, 3);
        let expected = protobuf::number(compare, 6).unwrap();
        let same = self.keys.get(key).is_some_and(|(revision, _)| *revision == expected);
        if !bytes(then, 3).is_empty() {
            assert_eq!(bytes(bytes(then, 3), 1), key);
            // At the first try, too, another was faster.
            let taken = same && self.tries > 1 && self.keys.remove(key).is_some();
            self.deleted += u64::from(taken);
            return Message::default().number(2, u64::from(taken));
        }
        let succeeded = self.has(Fault::ComparesTrue) || same && !self.has(Fault::ComparesFalse);
        let response = if succeeded {
            Message::default().message(2, &self.put(bytes(then, 2)))
        } else {
            if self.has(Fault::PutsWhenRefused) {
                self.put(bytes(then, 2));
            }
            Message::default().message(1, &self.range(bytes(bytes(txn, 3), 1)))
        };
        header(self.revision()).number(2, u64::from(succeeded)).message(3, &response)
    }
}

fn header(revision: u64) -> Message {
    Message::default().message(1, &Message::default().number(3, revision))
}

fn bytes(message: &[u8], field: u64) -> &[u8] {
    protobuf::bytes(message, field).unwrap()
}
