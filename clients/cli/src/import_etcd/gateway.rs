//! The calls of etcd's JSON API that an import makes, to etcd and to Coracle alike. Each bears being repeated.

use std::sync::{Mutex, PoisonError};

use coracle_client::api::Problem;
use coracle_client::{Coracle, Error};
use coracle_etcd_file::Entry;
use serde_json::json;

use super::wire::{Answer, base64};
use crate::exit::{Failure, REFUSED, code_of};

/// Pages are asked for by their number of keys: the first is small, and they grow until they are about so large.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS: std::ops::RangeInclusive<usize> = 4..=4096;

/// In seconds: a shorter lease is granted for so long.
const SHORTEST_TTL: i64 = 2;

/// The client's advice is about Coracle: what it is where etcd is asked.
const ADVICE: [(&str, &str); 6] = [
    ("start a node with `coracle serve`", "start etcd"),
    ("add the port, 7070", "add the port, 2379"),
    ("--cacert (`ca_file` in Rust)", "--etcd-cacert"),
    ("--cert (`cert_file` in Rust)", "--etcd-cert"),
    ("--cert and --key", "--etcd-cert and --etcd-key"),
    (" (`cert_file`, `key_file` in Rust)", ""),
];

pub struct Gateway {
    client: Coracle,
    is_etcd: bool,
    /// Name and password.
    user: Option<(String, String)>,
    token: Mutex<Option<String>>,
}

/// The keys under a prefix, page by page, all of one revision.
pub struct Pages<'a> {
    gateway: &'a Gateway,
    /// Where the next begins, if there is one.
    start: Option<Vec<u8>>,
    end: Vec<u8>,
    limit: usize,
    /// These two are known after the first.
    pub revision: i64,
    pub count: i64,
}

impl Gateway {
    pub fn of_coracle(client: Coracle) -> Self {
        Self { client, is_etcd: false, user: None, token: Mutex::default() }
    }

    pub fn of_etcd(client: Coracle, user: Option<(String, String)>) -> Self {
        Self { client, is_etcd: true, user, token: Mutex::default() }
    }

    pub fn pages(&self, prefix: &[u8]) -> Pages<'_> {
        // One zero is the first key that there can be, and as an end it means none.
        let start = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
        let last = prefix.iter().rposition(|byte| *byte < 0xff);
        let end = last.map_or(vec![0], |last| [&prefix[..last], &[prefix[last] + 1]].concat());
        Pages { gateway: self, start: Some(start), end, limit: *PAGE_KEYS.start(), revision: 0, count: 0 }
    }

    /// The newest. It is asked with a key under the prefix, which is all that a user may be allowed to read.
    pub async fn revision(&self, prefix: &[u8]) -> Result<i64, Failure> {
        let asked = json!({"key": base64(&[prefix, &[0]].concat()), "count_only": true});
        Ok(self.ask("/v3/kv/range", asked.to_string()).await?.header.revision)
    }

    /// As far as it tells. Only one that has users refuses to list them.
    pub async fn has_users(&self) -> bool {
        const PATH: &str = "/v3/auth/user/list";
        match self.send(PATH, "{}".into()).await {
            Ok(body) => self.parse(PATH, &body).is_ok_and(|answer| !answer.users.is_empty()),
            Err(error) => matches!(error, Error::Problem(it) if message(&it).ends_with("permission denied")),
        }
    }

    pub async fn leases(&self) -> Result<Vec<i64>, Failure> {
        Ok(self.ask("/v3/lease/leases", "{}".into()).await?.leases.iter().map(|lease| lease.id).collect())
    }

    /// The seconds that a lease was granted for, if it is there.
    pub async fn ttl(&self, lease: i64) -> Result<Option<i64>, Failure> {
        let answer = self.ask("/v3/lease/timetolive", format!(r#"{{"ID":"{lease}"}}"#)).await?;
        Ok(Some(answer.granted_ttl).filter(|ttl| *ttl > 0))
    }

    /// Refuse a lease that is here with another TTL: keys on it would go sooner or later than their owner counts on.
    pub async fn check_ttl(&self, lease: i64, ttl: i64) -> Result<(), Failure> {
        match self.ttl(lease).await? {
            Some(here) if here.max(SHORTEST_TTL) != ttl.max(SHORTEST_TTL) => Err(Failure::Coded(
                REFUSED,
                format!(
                    "a lease is here with another TTL; `coracle session rm {lease:016x}` ends it, with its keys: here={here}s source={ttl}s"
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Whether it is new; if not, it has been renewed.
    pub async fn grant(&self, lease: i64, ttl: i64) -> Result<bool, Failure> {
        match self.send("/v3/lease/grant", format!(r#"{{"ID":"{lease}","TTL":"{ttl}"}}"#)).await {
            Ok(_) => Ok(true),
            Err(Error::Problem(problem)) if message(&problem).ends_with("lease already exists") => {
                self.check_ttl(lease, ttl).await?;
                self.renew(lease).await.map(|()| false)
            }
            Err(error) => Err(self.failure(&error, &format!("grant lease={lease:016x} ttl={ttl}s"))),
        }
    }

    pub async fn renew(&self, lease: i64) -> Result<(), Failure> {
        self.tell("/v3/lease/keepalive", format!(r#"{{"ID":"{lease}"}}"#)).await.map(drop)
    }

    pub async fn leap(&self, revision: i64, dry_run: bool) -> Result<(), Failure> {
        let asked = json!({"revision": revision.to_string(), "dry_run": dry_run}).to_string();
        let call = "raise the revision above that of the source";
        self.send("/v3/coracle/leap", asked).await.map(drop).map_err(|error| self.failure(&error, call))
    }

    pub async fn ask(&self, path: &str, json: String) -> Result<Answer, Failure> {
        self.parse(path, &self.tell(path, json).await?)
    }

    fn parse(&self, path: &str, body: &[u8]) -> Result<Answer, Failure> {
        let unexpected = |error| self.failure(&Error::Protocol(format!("not that of etcd: {error}")), path);
        serde_json::from_slice(body).map_err(unexpected)
    }

    async fn tell(&self, path: &str, json: String) -> Result<Vec<u8>, Failure> {
        self.send(path, json).await.map_err(|error| self.failure(&error, path))
    }

    /// A user signs in when etcd asks for it: at the first call, and when the token has run out.
    async fn send(&self, path: &str, json: String) -> Result<Vec<u8>, Error> {
        let Some((name, password)) = &self.user else {
            return self.client.ask_as_of_etcd(path, json.into(), None).await.map(Vec::from);
        };
        let token = || self.token.lock().unwrap_or_else(PoisonError::into_inner);
        let known = token().clone();
        match self.client.ask_as_of_etcd(path, json.clone().into(), known.as_deref()).await {
            Err(Error::Problem(problem)) if wants_a_token(&problem) => {}
            answer => return answer.map(Vec::from),
        }
        let asked = json!({"name": name, "password": password}).to_string();
        let body = self.client.ask_as_of_etcd("/v3/auth/authenticate", asked.into(), None).await?;
        let answer: Answer =
            serde_json::from_slice(&body).map_err(|error| Error::Protocol(error.to_string()))?;
        *token() = Some(answer.token.clone());
        self.client.ask_as_of_etcd(path, json.into(), Some(&answer.token)).await.map(Vec::from)
    }

    /// Says who has failed at what.
    fn failure(&self, error: &Error, call: &str) -> Failure {
        let said = match error {
            Error::Problem(problem)
                if problem.status == 404 && !message(problem).starts_with("etcdserver") =>
            {
                if self.is_etcd {
                    "it has no JSON API of v3 at this URL: import a file of `etcdctl snapshot save`".into()
                } else {
                    "this node has no API of etcd: upgrade it".into()
                }
            }
            Error::Problem(problem) if self.is_etcd && message(problem).ends_with("user name is empty") => {
                "it wants a user: name one with --etcd-user".into()
            }
            Error::Problem(problem) if !self.is_etcd && wants_a_token(problem) => {
                "the cluster is closed: an import needs the token of an administrator".into()
            }
            Error::Problem(problem) if message(problem).ends_with("has been compacted") => {
                "the revision was compacted while it was read: run this again".into()
            }
            Error::Problem(problem) => message(problem).to_owned(),
            other if self.is_etcd => of_etcd(other),
            other => other.to_string(),
        };
        let who = if self.is_etcd { "etcd" } else { "Coracle" };
        Failure::Coded(code_of(error), format!("{who}: {said} ({call})"))
    }
}

impl Pages<'_> {
    pub async fn next(&mut self) -> Result<Option<Vec<Entry>>, Failure> {
        const PATH: &str = "/v3/kv/range";
        let Some(start) = self.start.take() else { return Ok(None) };
        let (key, end, limit, revision) = (base64(&start), base64(&self.end), self.limit, self.revision);
        let asked =
            format!(r#"{{"key":"{key}","range_end":"{end}","limit":"{limit}","revision":"{revision}"}}"#);
        let body = self.gateway.tell(PATH, asked).await?;
        let answer = self.gateway.parse(PATH, &body)?;
        if self.revision == 0 {
            (self.revision, self.count) = (answer.header.revision, answer.count);
        }
        let entries: Vec<Entry> = answer.kvs.into_iter().map(Entry::from).collect();
        let goes_on = entries.first().map_or(!answer.more, |first| first.key >= start);
        if !goes_on || !entries.is_sorted_by(|one, next| one.key < next.key) {
            return Err(self.gateway.failure(&Error::Protocol("keys are out of order".into()), PATH));
        }
        self.start = entries.last().filter(|_| answer.more).map(|last| [&last.key[..], &[0]].concat());
        self.limit =
            (PAGE_BYTES * limit / body.len()).min(2 * limit).clamp(*PAGE_KEYS.start(), *PAGE_KEYS.end());
        Ok(Some(entries))
    }
}

/// An error of the client, for whoever has asked etcd with it.
pub fn of_etcd(error: &Error) -> String {
    ADVICE.iter().fold(error.to_string(), |said, (ours, theirs)| said.replace(ours, theirs))
}

fn wants_a_token(problem: &Problem) -> bool {
    let is_said = |words: &&str| message(problem).ends_with(words);
    ["user name is empty", "invalid auth token", "revision of auth store is old"].iter().any(is_said)
}

fn message(problem: &Problem) -> &str {
    problem.extra.get("message").and_then(serde_json::Value::as_str).unwrap_or(&problem.detail)
}
