//! Tests the command line against a node: objects that one command creates are listed by another.

use std::process::Command;

use coracle_tests::cluster::Cluster;
use coracle_tests::program;

fn coracle(url: &str, line: &str) -> (Option<i32>, String) {
    let mut command = Command::new(program::path());
    let output = command.args(line.split(' ')).env("CORACLE_URL", url).output().expect("the program starts");
    let out = String::from_utf8_lossy(&output.stdout);
    let err = String::from_utf8_lossy(&output.stderr);
    (output.status.code(), format!("{out}{err}"))
}

/// The commands run without extra options, so their defaults are tested too.
#[tokio::test(flavor = "multi_thread")]
async fn created_objects_are_listed() {
    let cluster = Cluster::start(1).await;
    let url = cluster.nodes[0].url();
    let (done, id) = coracle(&url, "session new --ttl 5m --name crew -o raw");
    assert_eq!(done, Some(0), "{id}");
    for line in [
        "barrier create start --kind gate",
        "barrier create step --parties 3",
        "latch create nightly 3",
        "counter add sold 7",
        "fence check printer 811",
        "queue send mail hello",
        "topic pub orders.paid 1",
        "kv put app/color blue",
        "rate take mail --rate 1/1h",
        "schedule set launch --at 2200-01-01T00:00:00Z",
        "semaphore limit gpu 4",
        "service register db --address db.example --permanent",
    ] {
        let (code, printed) = coracle(&url, line);
        assert_eq!(code, Some(0), "{line}: {printed}");
    }
    for (line, expected) in [
        ("barrier ls -o raw", "start\nstep\n"),
        ("barrier ls ste -o raw", "step\n"),
        ("barrier ls --contains EP -o raw", "step\n"),
        ("barrier ls --count -o raw", "2\n"),
        ("service ls --count -o raw", "1\n"),
        ("service ls --attention --count -o raw", "0\n"),
        ("session ls --brief -o raw", id.trim()),
        ("kv ls --contains COLOR -o raw", "app/color\n"),
        ("kv ls --contains size --count -o raw", "0\n"),
        ("latch ls -o table", "LATCH    LEFT  OF  OPEN\nnightly  3     3   false\n"),
        ("counter ls -o table", "COUNTER  VALUE  CHANGED BY\nsold     7      "),
        ("fence ls print -o table", "RESOURCE  TOKEN\nprinter   811\n"),
        ("group ls -o json", "[]\n"),
        ("queue ls -o raw", "mail\n"),
        ("queue ls nail -o raw", ""),
        ("rate ls -o raw", "mail\n"),
        ("schedule ls -o raw", "launch\n"),
        ("schedule ls --attention --count -o raw", "0\n"),
        ("topic ls -o raw", "orders.paid\n"),
        ("kv ls app/ -o raw", "app/color\n"),
        ("semaphore ls -o raw", "gpu\n"),
        ("service ls -o raw", "db\n"),
        ("session ls -o raw", id.trim()),
        ("lock ls -o json", "[]\n"),
        ("election ls -o json", "[]\n"),
        ("cluster members -o json", "[\n"),
        ("compact --keep 2 -o raw", ""),
    ] {
        let (code, printed) = coracle(&url, line);
        assert_eq!(code, Some(0), "{line}: {printed}");
        assert!(printed.starts_with(expected), "{line}: {printed:?}");
    }
    let (code, printed) = coracle(&url, "hash -o raw");
    assert_eq!((code, printed.trim().len()), (Some(0), 32), "{printed}");
    assert_eq!(coracle(&url, "latch show absent").0, Some(3));
    assert_eq!(coracle(&url, "latch await absent --wait 100ms").0, Some(124));
}
