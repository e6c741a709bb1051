//! Tests the authentication commands, and that every other command needs only the expected permission.

use coracle_test_support::wait;

use super::{allow, closed, prints, run};
use crate::supervisor::fixture::Scene;

#[tokio::test]
async fn init_enables_authentication_and_is_idempotent() {
    prints(
        &Scene::new().await,
        &[
            ("echo notes >other; fails c init other; cat other", "1\n…does not contain a token…\nnotes\n"),
            ("fails c init no/folder; c auth status -o raw", "1\n…no/folder\nopen\n"),
            ("fails c auth close", "4\n…last_admin…"),
            ("quiet c role set r; quiet c token new early --role r; quiet c user add eve --no-password", ""),
            ("CORACLE_TOKEN_FILE=admin.token c init 2>&1 -o raw", "…user:eve, token:early\n/…/admin.token\n"),
            ("c init 2>&1 | grep -c 'could have created' || true", "0\n"),
            ("stat -c %a admin.token; cp admin.token first; quiet c init; cmp admin.token first", "600\n"),
            ("fails c init second; [ ! -e second ]", "4\n…already enabled…"),
            ("fails c kv get a", "6\n…unauthenticated…CORACLE_TOKEN…"),
            ("CORACLE_TOKEN=$(c token draw) fails c kv get a", "6\n…token rescue…"),
            ("admin whoami -o raw; c ready -o raw --token-file absent", "token:admin\ntrue\n"),
            ("admin auth open -o raw; quiet c kv put a 1; c auth close -o raw", "open\nclosed\n"),
            ("curl -s $CORACLE_URL/ | grep -c 'n1\\|revision\\|Members' || true", "0\n"),
            ("curl -s $CORACLE_URL/ -H \"authorization: Bearer $(cat first)\"", "…node n1, at revision…"),
        ],
    );
}

#[tokio::test]
async fn commands_manage_roles_users_and_tokens() {
    let role = "admin role show a -o table | xargs";
    prints(
        &closed().await,
        &[
            ("quiet admin role set a --allow 'read kv/a/*' --rate 500 --bytes 1MiB", ""),
            ("quiet admin role set a --add 'read kv/b' --rate none --waits 3", ""),
            (role, "role a allow read kv/a/* allow read kv/b waits 3 bytes 1MiB…"),
            ("quiet admin role set a --remove 'read kv/a/*' --bytes none", ""),
            (role, "role a allow read kv/b waits 3\n"),
            (
                "command -v jq >out || exit 0; admin role set a --waits 4 --add 'read kv/x' --curl | sh >out; grep -q 'kv/b.*kv/x.*waits\":4' out; admin role set a --waits 3 --remove 'read kv/x' --curl | sh >out",
                "",
            ),
            (role, "role a allow read kv/b waits 3\n"),
            ("quiet admin role set a --write-rate 16KiB; quiet admin role set a --waits 2", ""),
            (role, "role a allow read kv/b waits 2 write_rate 16KiB\n"),
            ("quiet admin role set a --reset --allow 'read kv/b' --waits 3", ""),
            (role, "role a allow read kv/b waits 3\n"),
            (
                "command -v jq >out || exit 0; admin role set a --write-rate 9 --curl | sh >out; grep -q 'write_rate\":9' out",
                "",
            ),
            ("quiet admin role set a --write-rate none", ""),
            (role, "role a allow read kv/b waits 3\n"),
            ("fails admin role set a --remove 'read kv/c'", "3\n…the role does not have it…"),
            ("fails admin role set a --add 'raed kv/c'", "1\n…raed…"),
            (
                "admin role set b --reset --allow 'read,write kv/*' --curl | sh >out; admin role list -o raw",
                "a\nadmin\nb\n",
            ),
            ("echo 'first one' >pw; admin user add ann --role a --new-password-file pw -o raw", "ann\n"),
            ("fails admin user add ann --no-password; fails admin user set bob --role a", "4\n…\n3\n…"),
            (
                "c --user ann --password-file pw whoami -o table | xargs",
                "principal user:ann…roles a allow read kv/b\n",
            ),
            ("fails c --user ann --password-file pw kv put b 1", "6\n…--add 'write kv/b'`\n"),
            (
                "quiet admin user set ann --role b; admin user ls -o table | xargs",
                "USER PASSWORD ROLES ann yes b\n",
            ),
            (
                "printf 'first one\\nvalue' | quiet c --user ann --password-file - kv put k; admin kv get k",
                "value",
            ),
            (
                "export CORACLE_TOKEN=$(c auth login --user ann --password-file pw); c kv get k; quiet c auth logout; fails c whoami",
                "value6\n…",
            ),
            ("echo second | quiet c user password --user ann --password-file pw --new-password-file -", ""),
            ("fails c --user ann --password-file pw whoami", "6\n…user password…"),
            ("echo second | CORACLE_USER=ann c whoami --password-file - -o raw", "user:ann\n"),
            ("export NEW_PASSWORD='first one'; admin user password ann --curl | sh >out", ""),
            ("export PASSWORD='first one'; c auth login --user ann --curl | sh", "{\"token\":\"cor_…"),
            (
                "quiet admin user password ann --no-password; admin user show ann -o table | xargs",
                "user ann password no roles b\n",
            ),
            ("admin token new ci --role b --ttl 30d >ci; c --token-file ci whoami -o raw", "token:ci\n"),
            ("fails admin token new ci --role b --save again; [ ! -e again ]", "4\n…"),
            (
                "quiet admin token new ci --for ann --permanent --replace --save again; fails c --token-file ci whoami",
                "6\n…",
            ),
            (
                "c --token-file again whoami -o raw; admin token show ci -o table | xargs",
                "user:ann\ntoken ci…expires never user ann…",
            ),
            ("printf '\\357\\273\\277%s\\r\\n' $(cat again) >saved; c --token-file saved kv get k", "value"),
            (
                "c --token-file saved kv get k --curl | sh 2>out; cat saved | c --token-file - kv get k",
                "valuevalue",
            ),
            ("cat again again >two; fails c --token-file two whoami", "2\n…several lines path=two\n"),
            (
                "quiet admin token revoke ci; quiet admin user delete ann; quiet admin role delete a; admin token list -o raw",
                "admin\n",
            ),
            ("fails admin token revoke admin", "4\n…last_admin…"),
        ],
    );
}

#[tokio::test]
async fn dry_run_lists_clients_that_would_be_rejected() {
    prints(
        &Scene::new().await,
        &[
            ("fails c init --dry-run", "4\n…no role exists…"),
            (
                "quiet c role set r --allow 'write kv/a'; c token new ci --role r >ci; c init --dry-run -o raw",
                "0\n",
            ),
            (
                "quiet c --token-file ci kv put b 1; c init --dry-run -o table || echo $?",
                "…token:ci from 127.0.0.1…write kv/b…\n4\n",
            ),
            ("c auth status -o table; [ ! -e admin.token ]", "…full access\nwould reject…token:ci…"),
            ("c auth check token:ci 'write kv/b' -o raw || echo $?", "false\n4\n"),
            (
                "quiet c role set r --add 'write kv/b'; c init --dry-run -o raw; c auth check role:r 'write kv/b' -o raw",
                "0\ntrue\n",
            ),
        ],
    );
}

#[tokio::test]
async fn tokens_are_rotated_without_an_administrator_and_mistakes_cause_warnings() {
    prints(
        &closed().await,
        &[
            (
                "admin role set a --allow 'read kv/a/' --allow 'admin */a.*' 2>&1 >out",
                "…warning…`read kv/a/*`\n",
            ),
            (
                "admin token new ci --role a >ci; chmod 640 ci; cp ci old; fails c --token-file ci kv ls",
                "6\n…use a prefix…prefixes: a.\n",
            ),
            ("admin token ls -o table | grep '^ci' | grep -vc 'not seen'", "1\n"),
            (
                "c --token-file ci token rotate 2>&1 >out; stat -c %a ci; [ ! -e ci.new ]",
                "…stays valid until…write own-token`\n640\n",
            ),
            (
                "c --token-file ci whoami -o table 2>&1 | xargs",
                "principal token:ci authentication enabled token ci expires 2…",
            ),
            (
                "c --token-file old whoami -o raw 2>&1",
                "coracle: warning: the access token expires at…\ntoken:ci\n",
            ),
            (
                "quiet c --token-file ci token rotate --overlap 0s --save new; fails c --token-file ci whoami",
                "6\n…",
            ),
            (
                "echo p >pw; admin user add ann --role a --new-password-file pw 2>&1 >out",
                "…fewer than 8 characters…",
            ),
            (
                "c token new laptop --own --user ann --password-file pw >own; c --token-file own token ls --own -o raw",
                "ann.laptop\n",
            ),
            (
                "quiet c token revoke laptop --own --user ann --password-file pw; fails c --token-file own whoami",
                "6\n…",
            ),
            ("admin user logins ann -o table | head -1 | xargs", "CREATED EXPIRES\n"),
            ("admin role rm a 2>&1 >out", "…warning…user:ann, token:ci\n"),
        ],
    );
}

/// No command makes a hidden request that needs more permissions.
#[tokio::test]
async fn each_command_works_with_minimal_permissions() {
    let fixture = closed().await;
    // `upto` runs a command until its output contains the text. The command must then exit on SIGTERM.
    let words = r#"upto() { t=$1; shift; : >o; coracle "$@" >o 2>&1 & p=$!
        until grep -q "$t" o; do kill -0 $p || { cat o >&2; exit 1; }; sleep 0.05; done; kill $p; wait $p || [ $? = 143 ]; };"#;
    for (number, (rules, line)) in [
        (&["write locks/a.*"][..], "c lock a.x --ttl 2s -- sleep 1.5; c lock show a.x || [ $? = 3 ]; c lock ls a.; upto held lock a.y"),
        (&["break locks/a.*"], "c lock break a.x --reason stuck || [ $? = 3 ]"),
        (&["write semaphores/a*"], "c semaphore ls a; c semaphore a --limit 2 -- coracle semaphore show a"),
        (&["write elections/a*"], "c election ls a; c elect a --value v -- coracle election show a; upto . election observe a"),
        (&["write kv/a/*"], "c kv put a/k v; c kv del a/k"),
        (&["read,write kv/a/*"], "c kv put a/k v; c kv put a/t v --ttl 1m; EDITOR='sed -i s/v/w/' c kv edit a/k; c kv export d --prefix a/; c kv import d --prefix a/i/; c kv del --prefix a/i/"),
        (&["read kv/a/*"], "c kv get a/k; c kv ls a/; c kv tree a/; c kv history a/k; upto w kv watch a/k; upto a/k kv watch --prefix a/ -- cat; upto a/k events --after 1"),
        (&["read kv/a/k"], r#"c kv get a/k; upto w kv watch a/k -- cat; c kv history a/k; echo '{"then":[{"op":"get","key":"a/k"}]}' | c txn -"#),
        (&["write queues/a"], "c queue send a 1; c queue send a 2"),
        (&["read queues/a"], "c queue show a; c queue peek a; c queue config a"),
        (&["read,write queues/a"], "c queue receive a --ack; c queue work a --once --visibility 2s -- sleep 1"),
        (&["configure queues/a"], "c queue pause a; c queue resume a; c queue config a --order fair"),
        (&["configure schedules/a", "write queues/a.runs"], "c schedule set a --every 1h; c schedule pause a; c schedule resume a"),
        (&["write schedules/a"], "c schedule trigger a"),
        (&["read schedules/a*", "read,write queues/a.runs"], "c schedule ls a; c schedule show a; c schedule run a --once -- true"),
        (&["purge schedules/a"], "c schedule rm a"),
        (&["write rates/a*"], "c rate take a --rate 1/1h; c rate show a; c rate ls a"),
        (&["purge rates/a"], "c rate reset a"),
        (&["configure topics/a"], "c topic config a --max-messages 9"),
        (&["write topics/a"], "c topic pub a first"),
        (&["read topics/a"], "c topic show a; upto first topic sub a --from first"),
        (&["read topics/a", "write subscriptions/a/s"], "c topic subscription set a s --from first; c topic subscription receive a s --ack; c topic subscription show a s"),
        (&["write services/a"], "c service register a --port 80 --ttl 2s -- sleep 1; c service register a --port 81 --id p --permanent"),
        (&["read services/a*"], "c service ls a; c service show a; c service pick a; upto 81 service watch a"),
        (&["configure barriers/a", "configure latches/a"], "c barrier create a --parties 1; c latch create a 1"),
        (&["write barriers/a"], "c barrier enter a w1 --wait 1m; c barrier show a"),
        (&["write latches/a"], "c latch down a w1; c latch await a --wait 1m"),
        (&["write counters/a"], "c counter add a; c counter set a 7; c counter get a"),
        (&["write groups/a"], "upto joined group join a w1"),
        (&["write fences/a"], "c fence check a 7; c fence show a"),
        (&[], "s=$(c session new -o raw); c session renew $s; c session show $s; c session ls; c session rm $s; upto renewing session new --hold; c version; c cluster members"),
        (&["read cluster"], "c cluster status; c cluster health; c hash"),
    ]
    .into_iter()
    .enumerate()
    {
        allow(&fixture, &format!("r{number}"), rules);
        run(&fixture, &format!("{words} export CORACLE_TOKEN_FILE=r{number}; {line}"));
    }
    let log = fixture.cluster.nodes[0].log();
    assert_eq!(log.lines().find(|line| line.contains("permission_denied")), None);
    prints(&fixture, &[("fails c --token-file r0 lock ls", "6\n…use a prefix…")]);
    let log = || fixture.cluster.nodes[0].log();
    wait::until("a refusal would show", async || log().contains("permission_denied")).await;
}

#[tokio::test]
async fn an_import_skips_version_control_and_excluded_files() {
    let fixture = Scene::new().await;
    run(
        &fixture,
        "mkdir -p d/.git d/sub/.hg d/keys d/CVS; ln -s .git/config d/link
        for f in .git/config sub/.hg/hgrc sub/.git sub/a.bak sub/keys keys/k CVS/ann app.yml; do echo 1 >d/$f; done",
    );
    let import = "c kv import d --prefix p/ --exclude '*.bak' --exclude keys/";
    let keys = "p/CVS/ann\np/app.yml\np/sub/keys\n";
    prints(
        &fixture,
        &[
            (&format!("{import} --dry-run -o raw"), keys),
            ("c kv ls p/ -o raw", ""),
            (
                &format!("fails {import}"),
                "…version control…path=d/.git\n…--exclude path=d/keys\n…path=d/link\n…",
            ),
            ("c kv ls p/ -o raw", keys),
            (&format!("{import} --dry-run -o raw"), ""),
            (&format!("{import} --dry-run -o raw --include-vcs --exclude /sub"), "p/.git/config\np/link\n"),
            ("fails c kv put k -oraw </dev/null", "…no value was given…"),
        ],
    );
}
