//! Provides a mock collector that accepts OTLP over HTTP and decodes it with the published message definitions.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, Result, ensure};
use coracle_test_support::wait;
use coracle_tests::certificates::{TestCertificate, install_crypto};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::{KeyValue, any_value};
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use prost::Message;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// A failure that the collector simulates for one request.
#[derive(Clone, Copy)]
pub enum Mishap {
    Status(u16),
    /// Accepts the request, but reports one span as rejected.
    RejectOne,
    HangUp,
    Silence,
}

#[derive(Default)]
pub struct Seen {
    /// The failures for the next requests, one per request.
    pub mishaps: VecDeque<Mishap>,
    pub requests: usize,
    /// The headers of the last request. The request line has the key "".
    pub headers: BTreeMap<String, String>,
    pub resource: Value,
    pub spans: Vec<Span>,
    wrong: Option<String>,
}

#[derive(Clone)]
pub struct Collector {
    pub url: String,
    seen: Arc<Mutex<Seen>>,
}

/// A request's span and its descendants.
#[derive(Debug)]
pub struct Call {
    pub span: Span,
    pub attributes: Value,
    below: Vec<Span>,
}

impl Call {
    pub fn children(&self, of: &Span) -> Vec<&Span> {
        self.below.iter().filter(|span| span.parent_span_id == of.span_id).collect()
    }

    pub fn seconds(&self, stage: &str) -> Option<f64> {
        self.attributes[format!("coracle.seconds.{stage}")].as_f64()
    }
}

impl Collector {
    /// Starts a collector, which runs until the test's runtime ends.
    pub async fn start(tls: Option<&TestCertificate>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url =
            format!("{}://{}", if tls.is_some() { "https" } else { "http" }, listener.local_addr().unwrap());
        let collector = Self { url, seen: Arc::default() };
        let tls = tls.map(acceptor);
        let serving = collector.clone();
        tokio::spawn(async move {
            loop {
                let (tcp, _) = listener.accept().await.unwrap();
                let serving = serving.clone();
                let tls = tls.clone();
                tokio::spawn(async move {
                    match tls {
                        Some(tls) => serving.serve(tls.accept(tcp).await?).await,
                        None => serving.serve(tcp).await,
                    }
                });
            }
        });
        collector
    }

    pub fn seen(&self) -> MutexGuard<'_, Seen> {
        let seen = self.seen.lock().unwrap();
        assert_eq!(seen.wrong, None);
        seen
    }

    /// Waits for the request span of a trace.
    pub async fn call(&self, trace_id: &str) -> Call {
        let found = || async { self.find(trace_id).context("not there") };
        wait::until(&format!("the span of the trace {trace_id}"), found).await
    }

    pub fn find(&self, trace_id: &str) -> Option<Call> {
        let spans = self.seen().spans.clone().into_iter().filter(|span| hex(&span.trace_id) == trace_id);
        let (mut calls, below): (Vec<_>, _) = spans.partition(|span| span.kind() == SpanKind::Server);
        assert!(calls.len() <= 1, "{calls:?}");
        calls.pop().map(|span| Call { attributes: attributes(&span.attributes), span, below })
    }

    async fn serve(&self, stream: impl AsyncRead + AsyncWrite + Unpin) -> Result<()> {
        let mut stream = BufReader::new(stream);
        loop {
            let mut headers = BTreeMap::new();
            loop {
                let mut line = String::new();
                ensure!(stream.read_line(&mut line).await? > 0, "closed");
                match line.trim_end() {
                    "" => break,
                    line => {
                        let (name, value) = line.split_once(": ").unwrap_or(("", line));
                        headers.insert(name.to_lowercase(), value.to_owned());
                    }
                }
            }
            let mut body = vec![0; headers.get("content-length").context("a length")?.parse()?];
            stream.read_exact(&mut body).await?;
            let (status, partial_success) = match self.take(headers, &body) {
                None => (200, None),
                Some(Mishap::Status(status)) => (status, None),
                Some(Mishap::RejectOne) => (
                    200,
                    Some(ExportTracePartialSuccess { rejected_spans: 1, error_message: "too old".into() }),
                ),
                Some(Mishap::HangUp) => return Ok(()),
                Some(Mishap::Silence) => return std::future::pending().await,
            };
            let body = ExportTraceServiceResponse { partial_success }.encode_to_vec();
            let head =
                format!("HTTP/1.1 {status} So\r\nretry-after: 0\r\ncontent-length: {}\r\n\r\n", body.len());
            stream.write_all(&[head.as_bytes(), &body].concat()).await?;
            stream.flush().await?;
        }
    }

    fn take(&self, headers: BTreeMap<String, String>, body: &[u8]) -> Option<Mishap> {
        let mut seen = self.seen();
        let injected_fault = seen.mishaps.pop_front();
        seen.requests += 1;
        seen.headers = headers;
        match ExportTraceServiceRequest::decode(body) {
            Err(error) => seen.wrong = Some(error.to_string()),
            // Compare the lengths, because decoding silently skips unknown fields.
            Ok(request) if request.encoded_len() != body.len() => {
                seen.wrong = Some(format!("more than {request:?}"));
            }
            Ok(request) if matches!(injected_fault, None | Some(Mishap::RejectOne)) => {
                for of in request.resource_spans {
                    seen.resource = attributes(&of.resource.unwrap_or_default().attributes);
                    seen.spans.extend(of.scope_spans.into_iter().flat_map(|of| of.spans));
                }
            }
            Ok(_) => {}
        }
        injected_fault
    }
}

pub fn acceptor(identity: &TestCertificate) -> TlsAcceptor {
    install_crypto();
    let chain = vec![CertificateDer::from_pem_file(&identity.certificate).unwrap()];
    let key = PrivateKeyDer::from_pem_file(&identity.key).unwrap();
    let provider = Arc::clone(rustls::crypto::CryptoProvider::get_default().expect("installed above"));
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    Arc::new(config.unwrap().with_no_client_auth().with_single_cert(chain, key).unwrap()).into()
}

fn attributes(pairs: &[KeyValue]) -> Value {
    let value = |pair: &KeyValue| match pair.value.clone().and_then(|any| any.value) {
        Some(any_value::Value::StringValue(text)) => Value::from(text),
        Some(any_value::Value::BoolValue(flag)) => flag.into(),
        Some(any_value::Value::IntValue(number)) => number.into(),
        Some(any_value::Value::DoubleValue(number)) => number.into(),
        other => panic!("{other:?}"),
    };
    pairs.iter().map(|pair| (pair.key.clone(), value(pair))).collect()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").unwrap();
        text
    })
}
