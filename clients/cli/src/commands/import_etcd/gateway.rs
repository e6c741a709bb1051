//! A client for the part of etcd's JSON gateway API that an import uses. It talks to both etcd and Coracle, and every
//! request is safe to retry.

use std::sync::{Mutex, PoisonError};

use coracle_client::api::Problem;
use coracle_client::{Coracle, Error};
use coracle_etcd_file::KeyEntry;
use serde_json::{Value, json};

use super::wire::{GatewayResponse, base64};
use crate::support::exit::{CONDITION_FAILED, Failure, exit_code};

/// The target size of a page. Pages are requested by key count, which starts small and grows until it reaches this.
const PAGE_BYTES: usize = 4 << 20;
const PAGE_KEYS: std::ops::RangeInclusive<usize> = 4..=4096;

/// The minimum lease TTL in seconds. A shorter lease is granted with this TTL.
const SHORTEST_TTL: i64 = 2;

/// Replacements that adapt the client library's error hints, which are about Coracle, to a connection to etcd.
const HINT_REPLACEMENTS: [(&str, &str); 6] = [
    ("start a node with `coracle serve`", "start etcd"),
    ("add the port, 7070", "add the port, 2379"),
    ("--cacert (`ca_file` in Rust)", "--etcd-cacert"),
    ("--cert (`cert_file` in Rust)", "--etcd-cert"),
    ("--cert and --key", "--etcd-cert and --etcd-key"),
    (" (`cert_file`, `key_file` in Rust)", ""),
];

pub struct GatewayClient {
    client: Coracle,
    is_etcd: bool,
    /// Name and password.
    user: Option<(String, String)>,
    token: Mutex<Option<String>>,
}

/// Reads the keys under a prefix page by page, all at the same revision.
pub struct RangePages<'a> {
    gateway: &'a GatewayClient,
    /// The first key of the next page. `None` after the last page.
    start: Option<Vec<u8>>,
    end: Vec<u8>,
    limit: usize,
    /// This field and `count` are set by the first page.
    pub revision: i64,
    pub count: i64,
}

impl GatewayClient {
    pub fn for_coracle(client: Coracle) -> Self {
        Self { client, is_etcd: false, user: None, token: Mutex::default() }
    }

    pub fn for_etcd(client: Coracle, user: Option<(String, String)>) -> Self {
        Self { client, is_etcd: true, user, token: Mutex::default() }
    }

    pub fn pages(&self, prefix: &[u8]) -> RangePages<'_> {
        // A single zero byte is the smallest possible key. As a range end, it means that there is no upper bound.
        let start = if prefix.is_empty() { vec![0] } else { prefix.to_vec() };
        let last = prefix.iter().rposition(|byte| *byte < 0xff);
        let end = last.map_or(vec![0], |last| [&prefix[..last], &[prefix[last] + 1]].concat());
        RangePages {
            gateway: self,
            start: Some(start),
            end,
            limit: *PAGE_KEYS.start(),
            revision: 0,
            count: 0,
        }
    }

    /// Returns the current revision. The request uses a key under `prefix`, since the user may have no other access.
    pub async fn revision(&self, prefix: &[u8]) -> Result<i64, Failure> {
        let request = json!({"key": base64(&[prefix, &[0]].concat()), "count_only": true});
        Ok(self.call("/v3/kv/range", request.to_string()).await?.header.revision)
    }

    /// Like [`Self::call`], but returns the server's message if it rejects the request, which a retry would not change.
    pub async fn try_call(
        &self,
        path: &str,
        json: &Value,
    ) -> Result<Result<GatewayResponse, String>, Failure> {
        match self.send(path, json.to_string()).await {
            Ok(body) => self.parse(path, &body).map(Ok),
            Err(Error::Problem(problem)) if is_rejection(&problem) => Ok(Err(message(&problem).to_owned())),
            Err(error) => Err(self.failure(&error, path)),
        }
    }

    /// Lists a path of the v2 API, or with `form` writes it. The inner error is the status and message of a rejection.
    pub async fn call_v2(
        &self,
        path: &str,
        form: Option<String>,
    ) -> Result<Result<Vec<u8>, (u16, String)>, Failure> {
        match self.client.call_etcd_v2(path, form.map(Into::into)).await {
            Ok(body) => Ok(Ok(body.into())),
            Err(Error::Problem(it)) if is_rejection(&it) => Ok(Err((it.status, message(&it).to_owned()))),
            Err(error) => Err(self.failure(&error, "/v2/keys")),
        }
    }

    pub async fn leases(&self) -> Result<Vec<i64>, Failure> {
        Ok(self.call("/v3/lease/leases", "{}".into()).await?.leases.iter().map(|lease| lease.id).collect())
    }

    /// Returns the TTL in seconds that a lease was granted with, or `None` if the lease does not exist.
    pub async fn ttl(&self, lease: i64) -> Result<Option<i64>, Failure> {
        let response = self.call("/v3/lease/timetolive", format!(r#"{{"ID":"{lease}"}}"#)).await?;
        Ok(Some(response.granted_ttl).filter(|ttl| *ttl > 0))
    }

    /// Fails if the lease exists with a different TTL, because its keys would expire sooner or later than their owner
    /// expects.
    pub async fn check_ttl(&self, lease: i64, ttl: i64) -> Result<(), Failure> {
        match self.ttl(lease).await? {
            Some(here) if here.max(SHORTEST_TTL) != ttl.max(SHORTEST_TTL) => Err(Failure::Coded(
                CONDITION_FAILED,
                format!(
                    "a lease already exists with a different TTL; `coracle session delete {lease:016x}` deletes it and its keys: here={here}s source={ttl}s"
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Grants a lease, or renews it if it exists with the same TTL. Returns whether it is new.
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
        self.call_raw("/v3/lease/keepalive", format!(r#"{{"ID":"{lease}"}}"#)).await.map(drop)
    }

    pub async fn bump_revision(&self, revision: i64, dry_run: bool) -> Result<(), Failure> {
        let request = json!({"revision": revision.to_string(), "dry_run": dry_run}).to_string();
        let call = "raise the revision above that of the source";
        self.send("/v3/coracle/leap", request).await.map(drop).map_err(|error| self.failure(&error, call))
    }

    pub async fn call(&self, path: &str, json: String) -> Result<GatewayResponse, Failure> {
        self.parse(path, &self.call_raw(path, json).await?)
    }

    fn parse(&self, path: &str, body: &[u8]) -> Result<GatewayResponse, Failure> {
        let unexpected =
            |error| self.failure(&Error::Protocol(format!("not an etcd response: {error}")), path);
        serde_json::from_slice(body).map_err(unexpected)
    }

    async fn call_raw(&self, path: &str, json: String) -> Result<Vec<u8>, Failure> {
        self.send(path, json).await.map_err(|error| self.failure(&error, path))
    }

    /// Sends a request, and authenticates if etcd requires it: on the first request, and after the token expires.
    async fn send(&self, path: &str, json: String) -> Result<Vec<u8>, Error> {
        let Some((name, password)) = &self.user else {
            return self.client.ask_as_of_etcd(path, json.into(), None).await.map(Vec::from);
        };
        let token = || self.token.lock().unwrap_or_else(PoisonError::into_inner);
        let known = token().clone();
        match self.client.ask_as_of_etcd(path, json.clone().into(), known.as_deref()).await {
            Err(Error::Problem(problem)) if needs_authentication(&problem) => {}
            response => return response.map(Vec::from),
        }
        let request = json!({"name": name, "password": password}).to_string();
        let body = self.client.ask_as_of_etcd("/v3/auth/authenticate", request.into(), None).await?;
        let response: GatewayResponse =
            serde_json::from_slice(&body).map_err(|error| Error::Protocol(error.to_string()))?;
        *token() = Some(response.token.clone());
        self.client.ask_as_of_etcd(path, json.into(), Some(&response.token)).await.map(Vec::from)
    }

    /// Converts an error into a message that names the server (etcd or Coracle) and the failed operation.
    fn failure(&self, error: &Error, call: &str) -> Failure {
        let error_text = match error {
            Error::Problem(problem)
                if problem.status == 404 && !message(problem).starts_with("etcdserver") =>
            {
                if self.is_etcd {
                    "there is no v3 JSON API at this URL: import a file from `etcdctl snapshot save` instead"
                        .into()
                } else {
                    "this node does not support the etcd API: upgrade it".into()
                }
            }
            Error::Problem(problem) if self.is_etcd && message(problem).ends_with("user name is empty") => {
                "authentication is required: specify a user with --etcd-user".into()
            }
            Error::Problem(problem) if !self.is_etcd && needs_authentication(problem) => {
                "authentication is enabled: the import requires an administrator's token".into()
            }
            Error::Problem(problem) if message(problem).ends_with("has been compacted") => {
                "the revision was compacted while it was being read: run the command again".into()
            }
            Error::Problem(problem) => message(problem).to_owned(),
            other if self.is_etcd => of_etcd(other),
            other => other.to_string(),
        };

        let who = if self.is_etcd { "etcd" } else { "Coracle" };
        Failure::Coded(exit_code(error), format!("{who}: {error_text} ({call})"))
    }
}

impl RangePages<'_> {
    pub async fn next(&mut self) -> Result<Option<Vec<KeyEntry>>, Failure> {
        const PATH: &str = "/v3/kv/range";
        let Some(start) = self.start.take() else { return Ok(None) };

        let key = base64(&start);
        let end = base64(&self.end);
        let limit = self.limit;
        let revision = self.revision;
        let request =
            format!(r#"{{"key":"{key}","range_end":"{end}","limit":"{limit}","revision":"{revision}"}}"#);

        let body = self.gateway.call_raw(PATH, request).await?;
        let response = self.gateway.parse(PATH, &body)?;
        if self.revision == 0 {
            self.revision = response.header.revision;
            self.count = response.count;
        }

        let entries: Vec<KeyEntry> = response.kvs.into_iter().map(KeyEntry::from).collect();
        let goes_on = entries.first().map_or(!response.more, |first| first.key >= start);
        if !goes_on || !entries.is_sorted_by(|one, next| one.key < next.key) {
            return Err(self.gateway.failure(&Error::Protocol("keys are out of order".into()), PATH));
        }

        self.start = entries.last().filter(|_| response.more).map(|last| [&last.key[..], &[0]].concat());
        self.limit =
            (PAGE_BYTES * limit / body.len()).min(2 * limit).clamp(*PAGE_KEYS.start(), *PAGE_KEYS.end());
        Ok(Some(entries))
    }
}

/// Formats a client error for a connection to etcd, with hints that name etcd's port and the `--etcd-*` flags.
pub fn of_etcd(error: &Error) -> String {
    HINT_REPLACEMENTS
        .iter()
        .fold(error.to_string(), |error_text, (ours, theirs)| error_text.replace(ours, theirs))
}

fn is_rejection(problem: &Problem) -> bool {
    problem.status < 500 && problem.status != 429
}

fn needs_authentication(problem: &Problem) -> bool {
    let has_suffix = |words: &&str| message(problem).ends_with(words);
    ["user name is empty", "invalid auth token", "revision of auth store is old"].iter().any(has_suffix)
}

fn message(problem: &Problem) -> &str {
    problem.extra.get("message").and_then(Value::as_str).unwrap_or(&problem.detail)
}
