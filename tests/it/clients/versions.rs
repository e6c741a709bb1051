//! Tests key versions through the command line and the Rust client, against a real node.

use coracle_client::Coracle;
use coracle_client::api::ErrorCode;
use coracle_tests::cluster::Cluster;

use crate::supervisor::fixture::Scene;

/// Runs shell lines in order. Each must succeed and print the expected text.
pub(super) fn prints(scene: &Scene, lines: &[(&str, &str)]) {
    const FUNCTIONS: &str = r#"set -e; c() { coracle "$@"; }; quiet() { c "$@" >/dev/null; }
        fails() { code=0; c "$@" 2>err || code=$?; echo $code; }
        comments() { c kv history "$@" -o ndjson | grep -o '"comment":"[^"]*"' | cut -d '"' -f 4; }"#;
    for (line, expected) in lines {
        let output = scene.command(&format!("{FUNCTIONS}; {line}")).output().expect("a shell");
        assert!(output.status.success(), "{line}: {output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout), *expected, "{line}: {output:?}");
    }
}

#[tokio::test]
async fn a_prefix_is_compared_and_rolled_back() {
    let txn =
        r#"{"then":[{"op":"put","key":"c/db","value":"replica"},{"op":"put","key":"c/debug","value":"on"}]}"#;
    let change = "--- c/db\trevision 2\n+++ c/db\trevision 3\n@@ -1 +1 @@\n-primary\n+replica\n\
                  --- c/debug\trevision 2, absent\n+++ c/debug\trevision 3\n@@ -0,0 +1 @@\n+on\n";
    prints(
        &Scene::new().await,
        &[
            ("quiet kv versioning set c/; c kv put c/db primary -o raw", "2\n"),
            (&format!("echo '{txn}' | quiet txn; quiet kv put c/alive 1 --ttl 1h"), ""),
            ("c kv history --prefix c/ -o raw; c kv history c/db --limit 1 -o raw", "2\n3\n3\n4\n3\n"),
            ("c kv diff --prefix c/ --to 3", change),
            ("c kv diff c/db | tail -n 2", "-primary\n+replica\n"),
            ("c kv diff c/db --from 3; fails kv diff c/absent; fails kv diff other --from 1", "3\n1\n"),
            (
                "c kv rollback --prefix c/ --revision 2 --dry-run 2>err | grep '^[-+][a-z]'",
                "-replica\n+primary\n-on\n",
            ),
            ("grep -o -e 'key=c/alive' -e 'since 4' err; c kv get c/db", "key=c/alive\nsince 4\nreplica"),
            ("fails kv rollback --prefix c/ --revision 2 --if-unchanged-since 2", "4\n"),
            (
                "c kv rollback --prefix c/ --revision 2 --if-unchanged-since 4 -o table | xargs",
                "revision 5 written 1 deleted 1 skipped 1\n",
            ),
            ("c kv ls c/ --values -o raw", "c/alive\t1\nc/db\tprimary\n"),
            ("c kv history c/debug -o table | grep -c '^5 .*(deleted)$'", "1\n"),
        ],
    );
}

#[tokio::test]
async fn previews_and_exports_show_what_happens_to_deadlines() {
    prints(
        &Scene::new().await,
        &[
            ("quiet kv versioning set c/; c kv put c/a old --expires-in 1s -o raw", "2\n"),
            ("while quiet kv get c/a; do sleep 0.1; done; c kv rollback c/a --revision 2 --dry-run", ""),
            ("quiet kv put c/a new --expires-at 2100-01-01T00:00:00Z", ""),
            (
                "c kv rollback c/a --revision 2 --dry-run",
                "--- c/a\trevision 4, expires 2100-01-01T00:00:00Z\n+++ c/a\trevision 2, absent\n@@ -1 +0,0 @@\n-new\n",
            ),
            ("quiet kv export files --prefix c/ 2>err; grep -c expiring=1 err", "1\n"),
            ("quiet kv rollback c/a --revision 2; fails kv get c/a", "3\n"),
        ],
    );
}

#[tokio::test]
async fn every_write_has_a_comment() {
    prints(
        &Scene::new().await,
        &[
            ("quiet kv versioning set c/; quiet kv put c/k 1 --comment 'put & more'", ""),
            (r#"echo '{"then":[{"op":"put","key":"c/k","value":"2"}]}' | quiet txn --comment txn"#, ""),
            ("export VISUAL='sed -i s/$/0/'; quiet kv edit c/k --comment edit", ""),
            ("export VISUAL='sed -i s/$/0/'; c kv edit c/k --comment 'edit & curl' --curl | sh >out", ""),
            ("quiet kv delete c/k --comment delete; quiet kv rollback c/k --revision 2 --comment undo", ""),
            ("mkdir tree; echo 3 >tree/k; quiet kv import tree --prefix c/ --comment import", ""),
            ("quiet kv delete --prefix c/ --comment prefix", ""),
            ("comments c/k", "put & more\ntxn\nedit\nedit & curl\ndelete\nundo\nimport\nprefix\n"),
            ("cd tree; touch $(seq 130); quiet kv import . --prefix c/many/ --comment many", ""),
            ("comments --prefix c/many/ | uniq -c | xargs", "131 many\n"),
        ],
    );
}

#[tokio::test]
async fn policies_decide_what_the_history_shows() {
    prints(
        &Scene::new().await,
        &[
            ("for v in 1 2 3; do quiet kv put c/k $v; done; c kv history c/k -o raw", "1\n2\n3\n"),
            ("fails kv history c/k --source versions; fails kv history --prefix c/", "1\n1\n"),
            ("quiet kv versioning set c/ --keep 50; quiet kv versioning set c/ --keep-deleted 1h", ""),
            ("c kv versioning ls -o table | tail -n 1 | xargs", "c/ 50 1h 3\n"),
            ("quiet kv put c/k 4; c kv history c/k -o raw", "3\n6\n"),
            ("c kv versioning purge c/k -o raw; c kv history c/k -o raw", "1\n6\n"),
            ("c kv history c/k --source history -o raw", "1\n2\n3\n6\n"),
            ("c kv versioning rm c/ -o raw; fails kv versioning rm c/; c kv get c/k", "1\n3\n4"),
        ],
    );
}

#[tokio::test]
async fn versions_and_their_policy_are_in_a_backup() {
    let mut scene = Scene::new().await;
    prints(
        &scene,
        &[
            ("quiet kv versioning set c/; quiet kv put c/k good --comment first; quiet kv put c/k bad", ""),
            ("quiet snapshot save backup", ""),
        ],
    );
    let node = &mut scene.cluster.nodes[0];
    node.kill9();
    std::fs::remove_dir_all(node.data()).unwrap();
    let restore = format!("quiet snapshot restore --replace backup --data {0} --name {0}", node.name);
    prints(&scene, &[(&restore, "")]);
    scene.cluster.nodes[0].restart().await;
    prints(
        &scene,
        &[(
            "quiet kv rollback c/k --revision 2 --comment undo; comments c/k; c kv get c/k",
            "first\nundo\ngood",
        )],
    );
}

#[tokio::test]
async fn the_client_reads_all_pages() {
    let cluster = Cluster::start(1).await;
    let client = Coracle::connect([cluster.nodes[0].url()]).await.unwrap();
    let kv = client.kv();
    let prefix = b"c\xff/";
    let start = kv.set_version_policy(prefix).await.unwrap().complete_since;
    for batch in 0..11_u8 {
        let txn =
            (0..100).fold(client.txn(), |txn, number| txn.put([&prefix[..], &[batch, number]].concat(), "v"));
        txn.await.unwrap();
    }
    let versions = kv.prefix_versions(prefix);
    assert_eq!(versions.list().await.unwrap().items.len(), 1100);
    assert_eq!(versions.list().limit(1001).await.unwrap().items.len(), 1001);
    let diff = versions.diff(start).await.unwrap();
    assert_eq!((diff.items.len(), diff.next_cursor), (1100, None));

    let lock = client.lock("deploy").acquire().await.unwrap();
    let fence = lock.fence();
    lock.release().await.unwrap();
    assert_eq!(
        versions.rollback(start).fence(fence).await.unwrap_err().error_code(),
        Some(ErrorCode::FenceStale)
    );
    assert_eq!(versions.rollback(start).if_unchanged_since(diff.to).await.unwrap().deleted, 1100);
}

#[tokio::test]
async fn a_command_that_selects_no_key_does_not_look_like_a_success() {
    prints(
        &Scene::new().await,
        &[
            (
                "quiet kv put c/old 1; quiet kv put c/gone 1; quiet kv delete c/gone; quiet kv versioning set c/",
                "",
            ),
            ("quiet kv put c/db 1; quiet kv put c/alive 1 --ttl 1h", ""),
            ("fails kv rollback c/ --revision 4; grep -c -e --prefix err", "3\n1\n"),
            ("fails kv rollback c/typo --revision 4 --dry-run; fails kv versioning purge c/", "3\n3\n"),
            ("fails kv rollback c/alive --revision 4; quiet kv rollback c/db --revision 5", "4\n"),
            ("fails kv history c/typo; c kv history c/gone -o raw", "3\n2\n3\n"),
            ("fails kv diff c/old; grep -c 'not kept' err", "1\n1\n"),
        ],
    );
}
