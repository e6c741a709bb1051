//! Tests that clients cannot use up the open file limit, because the log needs file descriptors too.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use coracle_tests::cluster::Cluster;
use coracle_tests::{program, raw};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A node stops if it cannot open the next log segment. After a restart, the same clients would stop it again.
#[tokio::test]
async fn clients_cannot_exhaust_the_logs_file_descriptors() {
    let mut cluster = Cluster::prepare(1);
    let node = &mut cluster.nodes[0];
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 256; exec \"$0\" \"$@\""]).arg(program::path());
    command.args(["serve", "--segment-bytes", "1MiB", "--data"]).arg(node.data());
    command.args(["--listen", &node.address(), "--peer-listen", &node.peer_address()]);
    let mut running = Running(command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("a shell"));
    node.ready().await;
    let http = node.http();
    http.put("/v1/kv/a", "x").expect(201).await;

    let mut clients = Vec::new();
    for _ in 0..300 {
        let mut client = TcpStream::connect(node.address()).await.expect("a connection");
        let _ = client.write_all(b"GET /v1/kv?watch=true HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
        clients.push(client);
    }
    let last = clients.last_mut().expect("300");
    let refused = raw::read(last, Duration::from_secs(5)).await;
    assert!(refused.closed, "{}", refused.text());
    // Write several segments, over the connection that was opened earlier.
    for n in 0..60 {
        http.put(&format!("/v1/kv/{}", n % 5), vec![b'x'; 100_000]).expect_success().await;
    }
    http.get("/readyz").expect(200).await;
    assert!(running.0.try_wait().expect("the process can be polled").is_none(), "the node exited");
}
