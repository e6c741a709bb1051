//! Socket checks for systems other than Linux. They can detect a closed connection, but not a silent client.

use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::time::Duration;

use futures::FutureExt;
use socket2::{SockRef, Socket, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::{PROBES, RemoteTcpState};

/// Whether the client has closed the connection. If unread bytes remain, this is true only once tokio has seen the
/// close.
pub fn is_closed(tcp: &TcpStream) -> bool {
    match SockRef::from(tcp).peek(&mut [MaybeUninit::uninit()]) {
        Ok(0) => true,
        Ok(_) => matches!(tcp.ready(Interest::READABLE).now_or_never(), Some(Ok(it)) if it.is_read_closed()),
        Err(error) => !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted),
    }
}

/// Sets the longest outage that a probed connection survives, as a number of probes at one per second.
pub fn set_user_timeout(socket: &Socket, outage: Option<Duration>) -> io::Result<()> {
    if !socket.keepalive()? {
        return Ok(());
    }
    let probes = outage.and_then(|outage| outage.as_secs().try_into().ok()).unwrap_or(PROBES);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_retries(probes))
}

pub fn other_end(_: &TcpStream) -> io::Result<RemoteTcpState> {
    Err(ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn disconnect_is_detected_behind_unread_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        for unread in ["", "\r\n"] {
            let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let (tcp, _) = listener.accept().await.unwrap();
            let socket = SockRef::from(&tcp);
            socket.set_keepalive(true).unwrap();
            set_user_timeout(&socket, Some(Duration::from_secs(30))).unwrap();
            assert_eq!(socket.tcp_keepalive_retries().unwrap(), 30);
            client.write_all(unread.as_bytes()).await.unwrap();
            assert!(!is_closed(&tcp));
            assert!(other_end(&tcp).is_err());
            drop(client);
            let closed = async {
                while !is_closed(&tcp) {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            };
            tokio::time::timeout(Duration::from_mins(1), closed).await.unwrap();
        }
    }
}
