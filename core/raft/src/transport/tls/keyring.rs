//! Holds the TLS credentials of a port: its own certificates and the ones it trusts. They can be replaced at run time.
//!
//! A handshake uses the credentials that are current when it begins. Open connections are not affected by a
//! replacement, unless their certificate is revoked.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use coracle_tls::Revoked;
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;

use super::negotiation::Connector;
use crate::transport::stream::Stream;

/// The methods by which the two sides of a connection may authenticate. The default has none, and uses plain TCP.
pub struct TlsCredentials {
    /// Of the configurations with the client's preferred key exchange, the first that matches one of its ALPN protocols is
    /// used, or else the first.
    pub(crate) servers: Vec<Arc<ServerConfig>>,
    /// Tried in this order.
    pub(crate) connectors: Vec<Connector>,
    pub(crate) allows_plain: bool,
    pub(crate) checks_address: bool,
    pub(crate) revoked: Arc<Revoked>,
}

impl Default for TlsCredentials {
    fn default() -> Self {
        Self {
            servers: Vec::new(),
            connectors: Vec::new(),
            allows_plain: true,
            checks_address: false,
            revoked: Arc::default(),
        }
    }
}

impl TlsCredentials {
    /// Sets whether a certificate that names hosts is accepted only from one of them.
    #[must_use]
    pub fn with_address_check(self, checks_address: bool) -> Self {
        Self { checks_address, ..self }
    }

    #[must_use]
    pub fn revoked(&self) -> &Revoked {
        &self.revoked
    }
}

/// A future that resolves when the remote side's certificate is revoked.
pub type Revocation = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// A handle to the current, replaceable [`TlsCredentials`] of a port. Clones share them.
#[derive(Clone, Default)]
pub struct Keyring(watch::Sender<Arc<TlsCredentials>>);

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keyring")
    }
}

impl Keyring {
    #[must_use]
    pub fn new(credentials: TlsCredentials) -> Self {
        Self(watch::Sender::new(Arc::new(credentials)))
    }

    pub fn replace(&self, credentials: TlsCredentials) {
        self.0.send_replace(Arc::new(credentials));
    }

    #[must_use]
    pub fn current(&self) -> Arc<TlsCredentials> {
        self.0.borrow().clone()
    }

    /// Returns `None` if revocation is impossible, because there is no certificate or no revocation list.
    pub(crate) fn revocation(&self, stream: &Stream) -> Option<Revocation> {
        let Stream::Tls(tls) = stream else { return None };
        let presented = tls
            .get_ref()
            .1
            .peer_certificates()
            .filter(|_| !self.current().revoked.is_without_lists())?
            .to_vec();
        let mut changes = self.0.subscribe();
        Some(Box::pin(async move {
            // The first check covers a list that was loaded during the handshake.
            while !changes.borrow_and_update().revoked.any(&presented) {
                if changes.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
            tracing::warn!("closing a connection because its certificate has been revoked");
        }))
    }

    pub(crate) fn watch(&self, stream: Stream) -> RevocableStream {
        RevocableStream { revocation: self.revocation(&stream), is_revoked: false, stream }
    }
}

/// A peer connection whose reads fail once the certificate is revoked, which closes it.
pub(crate) struct RevocableStream {
    stream: Stream,
    revocation: Option<Revocation>,
    is_revoked: bool,
}

impl AsyncRead for RevocableStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.is_revoked |= self.revocation.take_if(|it| it.as_mut().poll(cx).is_ready()).is_some();
        if self.is_revoked {
            return Poll::Ready(Err(io::Error::other("its certificate is revoked")));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for RevocableStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
