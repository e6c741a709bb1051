//! Tests command lines as users type, pipe and paste them into a shell.

use super::fixture::Scene;
use super::shell::Shell;

/// Runs shell lines in order. Each must succeed and print the expected text.
fn prints(fixture: &Scene, lines: &[(&str, &str)]) {
    for (line, expected) in lines {
        let script = format!("set -e; c() {{ coracle \"$@\"; }}; quiet() {{ c \"$@\" >/dev/null; }}; {line}");
        let output = fixture.command(&script).output().expect("a shell");
        assert!(output.status.success(), "{line}: {output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout), *expected, "{line}: {output:?}");
    }
}

#[tokio::test]
async fn omitted_settings_are_kept() {
    let bounds = "c topic config t -o table | grep -E '^(max|over)' | xargs";
    let subscription = "c topic subscription set t s -o table | grep -E '^(mode|vis|fil)' | xargs";
    prints(
        &Scene::new().await,
        &[
            ("quiet topic config t --max-age 0 --max-bytes 0 --reject", ""),
            ("quiet topic config t --max-messages 9", ""),
            (bounds, "max age no bound max bytes no bound max messages 9 overflow reject\n"),
            ("c topic config t --drop-oldest --max-bytes 1MiB --curl | sh >out", ""),
            (bounds, "max age no bound max bytes 1048576 max messages 9\n"),
            ("quiet topic config t --reset; quiet topic config t --max-per-key 1", ""),
            (
                bounds,
                "max age no bound max bytes default (64MiB, never removes a message that is still needed) max per key 1\n",
            ),
            ("quiet topic subscription set t s --exclusive --filter a", ""),
            ("quiet topic subscription set t s --visibility 7s", ""),
            (subscription, "mode exclusive visibility 7s filter a\n"),
            ("quiet topic subscription set t s --reset", ""),
            (subscription, "mode shared visibility 30s\n"),
            ("quiet service config w --protect 0.5; quiet service config w", ""),
            ("c service config w --eject-errors 3 -o raw", "0.5\n"),
            ("c service config w --reset -o raw", "default\n"),
        ],
    );
}

#[tokio::test]
async fn values_round_trip_unchanged() {
    let fixture = Scene::new().await;
    let txn = "\u{feff}{\"then\":[{\"op\":\"get\",\"key\":\"k\"}]}\r\n";
    let utf16: Vec<u8> = txn.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(fixture.path("txn"), utf16).unwrap();
    prints(
        &fixture,
        &[
            ("quiet kv put k '-h db1'; c kv get k", "-h db1"),
            ("c kv ls --prefix k --values -o raw", "k\t-h db1\n"),
            ("quiet queue send q a; echo b | quiet queue send q -; quiet queue send q -- -", ""),
            ("c queue ls --prefix=q -o raw; c queue receive q --max 3 --ack -o raw", "q\na\nb\n-\n"),
            ("quiet topic subscription set t s; quiet topic pub t -1; quiet topic pub t -2", ""),
            ("c topic subscription receive t s --max 2 -o raw", "-1\n-2\n"),
            ("c txn txn -o raw; c txn - -o raw <txn", "true\ntrue\n"),
            ("c txn || echo $?; c queue config q [] || echo $?", "2\n2\n"),
            (r"printf 'a\tb\n' | c elect e --value - -- coracle election show e -o raw", "a\tb\n"),
            (r#"c queue config q '{"retry":5}' 2>&1 | grep -c 'retry: expected an object'"#, "1\n"),
            ("c barrier await none --wait 10ms || echo $?", "124\n"),
            ("u=$CORACLE_URL; unset CORACLE_URL; [ $(c -u $u lock l -- printenv CORACLE_URL) = $u ]", ""),
        ],
    );
    let Some(mut shell) = Shell::open(&fixture).await else { return };
    shell.keys("coracle kv get k; echo next\n");
    shell.shows("db1\r\nnext").await;
}

#[tokio::test]
async fn watch_runs_its_command_first_with_the_current_state() {
    let fixture = Scene::new().await;
    fixture.script("tell", r#"echo "$CORACLE_KV_KEY $CORACLE_KV_EXISTS $(cat)""#);
    let _key = fixture.start("coracle kv watch a/k -- ./tell >key");
    fixture.has("key", "a/k false \n").await;
    fixture.run("coracle kv put a/k blue").await;
    let _prefix = fixture.start("coracle kv watch --prefix a/ -- cat >prefix");
    let _plain = fixture.start("coracle kv watch -- a/k >plain");
    for file in ["key", "prefix", "plain"] {
        fixture.has(file, "blue").await;
    }
    fixture.run("coracle kv del a/k").await;
    fixture.has("key", "a/k false \na/k true blue\na/k false \n").await;
    fixture.has("prefix", "]\n[]\n").await;
}

#[tokio::test]
async fn folders_keep_bytes_and_types() {
    prints(
        &Scene::new().await,
        &[
            (r"printf '[1,\n 2]\n' | quiet kv put a/d/j --content-type application/json", ""),
            ("quiet kv put a/t text; quiet kv export copy --prefix a/; ls -A copy", "d\nt\n"),
            (
                "c kv import copy --prefix b/ -o table | grep -E 'written|steps' | xargs",
                "written 2 steps 1\n",
            ),
            ("c kv import copy --prefix b/ -o table | grep steps | xargs", "steps 0\n"),
            ("c kv get b/d/j; c kv get b/d/j -o table | grep -c /json", "[1,\n 2]\n1\n"),
            ("rm copy/d/..c*; echo 3 >copy/d/j; quiet kv import copy --prefix b/", ""),
            ("c kv get b/d/j; c kv get b/d/j -o table | grep -c /json", "3\n1\n"),
            ("mkdir many; cd many; touch $(seq 1010); quiet kv import . --prefix m/ --parallel 64", ""),
            ("c kv ls m/ --count -o raw; c kv ls m/ --limit 1005 -o raw | wc -l", "1010\n1005\n"),
        ],
    );
}

#[tokio::test]
async fn printed_curl_of_several_calls_has_the_effect_of_its_command() {
    prints(
        &Scene::new().await,
        &[
            ("printf new >text; c kv edit 'a&b' --curl >line; VISUAL='cp text' sh line >out", ""),
            ("printf newer >text; VISUAL='cp text' sh line >out; c kv get 'a&b'", "newer"),
            ("quiet queue send q m; c queue work q --curl -- ./mistyped | sh || echo $?", "127\n"),
            ("c queue work q --once --curl -- sh -c 'cat; echo $CORACLE_DELIVERIES' | sh", "m1\n"),
            ("c bench --curl | sh >out; cut -f 1 out | uniq | xargs", "put get lock queue\n"),
        ],
    );
}

#[tokio::test]
async fn printed_curl_has_the_effect_of_its_command() {
    let fixture = Scene::new().await;
    let all: Vec<u8> = (0..=255).collect();
    for value in [&b"@text"[..], b"", b"-it's 100%\\n\r\n", &all, &vec![b'x'; 200_000]] {
        std::fs::write(fixture.path("value"), value).unwrap();
        prints(&fixture, &[("c kv put b --curl -f value | sh >out; c kv get b | cmp - value", "")]);
        // An empty standard input is an error.
        if !value.is_empty() {
            prints(&fixture, &[("c kv put a --curl <value | sh >out; c kv get a | cmp - value", "")]);
        }
    }
    prints(
        &fixture,
        &[
            ("quiet queue send q m; c queue receive q --ack --wait 5m --curl >line; sh line >out", ""),
            ("grep -c wait=5m line; grep -c '\"m\"' out", "1\n1\n"),
        ],
    );
    assert_eq!(fixture.queue("in_flight").await, 0);
    let mut held = Vec::new();
    for (line, read_command) in [
        ("lock l --owner ann -- touch ran", "lock show l"),
        ("semaphore s --limit 2 --owner ann --wait 1m", "semaphore show s"),
        ("elect e --value ann", "election show e"),
        ("group join g w --payload ann", "group show g"),
        ("service register w --address ann.example", "service show w"),
        ("session new --hold --name ann", "session ls"),
    ] {
        prints(&fixture, &[(&format!("printf 'exec ' >line; c --curl {line} >>line"), "")]);
        let frames = format!("frames{}", held.len());
        held.push(fixture.start(&format!("sh line >{frames}")));
        fixture.has(&frames, "valid_for").await;
        prints(&fixture, &[(&format!("c {read_command} | grep -q '\"ann'"), "")]);
    }
    prints(&fixture, &[("c lock l --wait 50ms --curl | sh | grep -c lost", "1\n")]);
    assert!(!fixture.path("ran").exists());
}
