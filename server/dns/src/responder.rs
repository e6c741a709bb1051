//! Answers one query: looks up what its name refers to, and maps lookup errors to response codes.

use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coracle_app::App;
use coracle_app::dns::{self, Endpoints, Host, LookupError, Target};
use coracle_app::metrics::dns::DnsMetrics;
use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, RecordType};
use rand::seq::IndexedRandom;
use tokio::time::{Instant, sleep};

use crate::names::{Subject, Zone, absolute_name};
use crate::recursors::Recursors;
use crate::request::Request;
use crate::response::{self, Answer};

/// How long a query waits for a starting node to catch up. dnsmasq and nginx pass SERVFAIL on to their clients, but try
/// another server after a timeout, which is 5 seconds in nginx and glibc.
const MAX_LOADING_WAIT: Duration = Duration::from_secs(8);
const LOADING_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest chain of host names within the zone.
const MAX_ALIASES: usize = 4;

/// The two ends of a query.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    pub client: IpAddr,
    /// The address of this node to which the query was sent.
    pub server: IpAddr,
}

pub struct Responder {
    pub zone: Zone,
    pub recursors: Recursors,
    /// Set once the node has started.
    pub app: OnceLock<App>,
}

impl Responder {
    /// Updates the metrics. Nothing is counted before the node has started.
    pub fn record(&self, update: impl FnOnce(&DnsMetrics) -> u64) {
        if let Some(app) = self.app.get() {
            update(&app.dns.metrics);
        }
    }

    /// Parses a message, and counts it if it is dropped.
    pub fn parse(&self, message: &[u8]) -> Option<Request> {
        let request = Request::parse(message);
        if request.is_none() {
            self.record(|it| it.dropped_malformed.fetch_add(1, Relaxed));
        }
        request
    }

    /// Returns a response of at most `limit` bytes, or `None` if it cannot be encoded.
    pub async fn respond(&self, request: &Request, route: Route, limit: u16) -> Option<Vec<u8>> {
        let answer = self.answer_once_loaded(request, route).await;
        let name = &request.question.name;
        let kind = request.question.query_type;
        let code = answer.code();
        tracing::debug!(client = %route.client, %name, %kind, ?code, "DNS query");

        let encoded = response::encode(&self.zone, request, &answer, limit)
            .inspect_err(|error| tracing::error!(%error, %name, %kind, "cannot encode a DNS response"))
            .ok()?;

        self.record(|metrics| {
            metrics.truncated.fetch_add(encoded.is_truncated.into(), Relaxed);
            let responses = match code {
                ResponseCode::NoError => &metrics.no_error,
                ResponseCode::NXDomain => &metrics.name_error,
                ResponseCode::ServFail => &metrics.server_failure,
                ResponseCode::Refused => &metrics.refused,
                _ => &metrics.not_implemented,
            };
            responses.fetch_add(1, Relaxed)
        });
        Some(encoded.message)
    }

    async fn answer_once_loaded(&self, request: &Request, route: Route) -> Answer {
        let mut end = None;
        loop {
            match self.answer(request, route).await {
                Err(LookupError::Loading)
                    if Instant::now() < *end.get_or_insert_with(|| Instant::now() + MAX_LOADING_WAIT) =>
                {
                    sleep(LOADING_POLL_INTERVAL).await;
                }
                result => return result.unwrap_or_else(|error| failure(&error)),
            }
        }
    }

    async fn answer(&self, request: &Request, route: Route) -> Result<Answer, LookupError> {
        if let Some((code, reason)) = request.unsupported {
            return Ok(Answer::Error { code, info: response::NOT_SUPPORTED, reason: reason.to_owned() });
        }
        let Query { name, query_type: kind, .. } = &request.question;
        let answer = self.look_up(self.zone.subject(name), route).await?;
        // A resolver would apply a cached CNAME to the SRV records of a port's name.
        let is_port = name.iter().next().is_some_and(|label| label.starts_with(b"_"));
        Ok(match (alias(&answer).filter(|_| !is_port), *kind) {
            (Some(target), RecordType::A | RecordType::AAAA) => {
                Box::pin(self.follow(target, *kind, route)).await?
            }
            (Some(target), RecordType::CNAME) => Answer::Alias(target, Vec::new()),
            _ => answer,
        })
    }

    /// Returns a CNAME with its addresses. A target in this zone is replaced by its own answer.
    async fn follow(&self, mut target: Name, kind: RecordType, route: Route) -> Result<Answer, LookupError> {
        let failed = |reason| Answer::Error { code: ResponseCode::ServFail, info: response::OTHER, reason };

        for _ in 0..MAX_ALIASES {
            let subject = self.zone.subject(&target);
            if subject == Subject::OutsideZone {
                return Ok(match self.recursors.resolve(Query::query(target.clone(), kind)).await {
                    Ok(addresses) => Answer::Alias(target, addresses),
                    Err(error) => {
                        failed(format!("--dns-recursors cannot resolve the host name: {error} host={target}"))
                    }
                });
            }

            let answer = match self.look_up(subject, route).await {
                // The name in the question exists, although its target does not.
                Ok(Answer::NoSuchName) | Err(LookupError::NoSuchName | LookupError::Denied(_)) => {
                    Answer::Records(Arc::default())
                }
                answer => answer?,
            };
            let Some(next) = alias(&answer) else { return Ok(answer) };
            target = next;
        }
        Ok(failed(format!("the host names form a loop or too long a chain host={target}")))
    }

    async fn look_up(&self, subject: Subject, route: Route) -> Result<Answer, LookupError> {
        let app = || self.app.get().ok_or(LookupError::Loading);
        let only = |ip| Arc::new(Endpoints::from_iter([Target { host: Host::Ip(ip), port: 0, weight: 1 }]));
        let client = route.client.to_canonical();

        Ok(match subject {
            Subject::Service(name, selector) => {
                Answer::Records(dns::service(app()?, client, &name, &selector).await?)
            }
            Subject::Leader(name) => Answer::Records(dns::leader(app()?, client, &name).await?),
            Subject::Address(ip) => Answer::Records(only(ip)),
            Subject::NameServer => Answer::Records(only(route.server.to_canonical())),
            Subject::Parent => Answer::Records(Arc::default()),
            Subject::ParentIn(object) => {
                Box::pin(self.look_up(*object, route)).await?;
                Answer::Records(Arc::default())
            }
            Subject::Apex => Answer::Apex,
            Subject::Unknown => Answer::NoSuchName,
            Subject::OutsideZone => Answer::Error {
                code: ResponseCode::Refused,
                info: response::NOT_AUTHORITATIVE,
                reason: "the name is outside of --dns-domain".to_owned(),
            },
        })
    }
}

/// Chooses the target of a CNAME, if a name has only host names behind it.
fn alias(answer: &Answer) -> Option<Name> {
    match answer {
        Answer::Records(it) if it.ipv4.is_empty() && it.ipv6.is_empty() => {
            absolute_name(it.host_names.choose(&mut rand::rng())?).ok()
        }
        _ => None,
    }
}

fn failure(error: &LookupError) -> Answer {
    let (code, info) = match error {
        LookupError::Loading | LookupError::Incomplete | LookupError::CutOff => {
            (ResponseCode::ServFail, response::NOT_READY)
        }
        LookupError::NoRole(_) => (ResponseCode::ServFail, response::PROHIBITED),
        // REFUSED would keep glibc and Java from trying their other search domains.
        LookupError::Denied(_) => (ResponseCode::NXDomain, response::PROHIBITED),
        LookupError::NoSuchName => return Answer::NoSuchName,
    };
    Answer::Error { code, info, reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::Message;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_node_that_does_not_start_fails_lookups_after_clients_have_timed_out() {
        let responder = Responder {
            zone: Zone::new("coracle").unwrap(),
            recursors: Recursors::new(Vec::new()),
            app: OnceLock::new(),
        };
        let mut query = Message::query();
        query.add_query(Query::query(absolute_name("web.service.coracle").unwrap(), RecordType::A));
        let request = Request::parse(&query.to_vec().unwrap()).unwrap();
        let ip = [127, 0, 0, 1].into();
        let began = Instant::now();
        let response = responder.respond(&request, Route { client: ip, server: ip }, 512).await.unwrap();
        assert_eq!(Message::from_vec(&response).unwrap().response_code, ResponseCode::ServFail);
        assert_eq!(began.elapsed().as_secs(), 8);
    }
}
