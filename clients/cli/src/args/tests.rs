//! Tests the definition of the command line, and which command lines it accepts.

use std::collections::BTreeSet;

use super::*;

fn parse(line: &str) -> Result<Args, clap::Error> {
    Args::try_parse_from(line.split(' '))
}

#[test]
fn the_definition_is_consistent() {
    Args::definition().debug_assert();
}

/// An option with the same name as a global one would silently receive the global option's value or default.
#[test]
fn no_command_shadows_a_global_option() {
    fn walk(command: &clap::Command, global: &[(String, Option<String>)]) {
        for arg in command.get_arguments().filter(|arg| !arg.is_global_set()) {
            let id = arg.get_id().as_str();
            let long = arg.get_long();
            let taken =
                |(of, by): &&(String, Option<String>)| of == id || (long.is_some() && long == by.as_deref());
            let shadowed = global.iter().find(taken);
            assert_eq!(shadowed, None, "{} {id}", command.get_name());
        }
        command.get_subcommands().for_each(|inner| walk(inner, global));
    }
    let root = Args::command();
    let global = root.get_arguments().filter(|arg| arg.is_global_set());
    let global: Vec<_> = global.map(|a| (a.get_id().to_string(), a.get_long().map(str::to_owned))).collect();
    assert!(global.iter().any(|(id, _)| id == "timeout"));
    root.get_subcommands().for_each(|command| walk(command, &global));
}

#[test]
fn every_command_has_examples() {
    fn walk(command: &clap::Command, path: &str, missing: &mut BTreeSet<String>) {
        let path = format!("{path} {}", command.get_name());
        let helped = command.get_after_help().is_some_and(|help| help.to_string().contains("Example"));
        if !command.has_subcommands() && !command.is_hide_set() && command.get_name() != "help" && !helped {
            missing.insert(path.clone());
        }
        command.get_subcommands().for_each(|inner| walk(inner, &path, missing));
    }
    let mut missing = BTreeSet::new();
    walk(&Args::command(), "", &mut missing);
    assert_eq!(missing, BTreeSet::new());
}

/// The commands and aliases of version 0.1.1, as `PARENT: NAMES`.
const RELEASED: &str = "\
    : serve dev cert kv lock semaphore elect election queue barrier latch counter group fence service topic
    : session txn events cluster init role user token whoami auth
    : snapshot import-etcd ready recover compact hash bench completion version
    cert: authority node server client revoke secret
    kv: get put del rm delete ls tree watch history edit import export
    lock: hold ls show break transfer
    semaphore: hold ls show limit break transfer
    election: ls show observe resign transfer
    queue: send receive ack nack peek rm ls show config delete purge redrive pause resume open break work
    barrier: create enter leave ls show open close await rm
    latch: create down await ls show rm
    counter: get ls add set rm
    group: join ls show rm
    fence: check ls show rm
    service: register deregister ls show pick watch drain config
    topic: pub sub ls show config delete subscription
    topic subscription: set ls show delete receive ack nack seek
    session: ls show rm renew new
    cluster: status members join replace remove promote transfer set health
    role: set show ls list rm delete
    user: add set password show ls list rm delete
    token: new show ls list revoke rm delete draw rescue
    auth: status open close login logout
    snapshot: save verify restore";

fn find<'a>(root: &'a clap::Command, path: &str) -> &'a clap::Command {
    path.split_whitespace().fold(root, |parent, word| {
        parent.find_subcommand(word).unwrap_or_else(|| panic!("no such command: coracle {path}"))
    })
}

/// Scripts depend on these spellings, so none may be removed.
#[test]
fn released_commands_still_exist() {
    let root = Args::command();
    for line in RELEASED.lines() {
        let (parent, names) = line.split_once(':').unwrap();
        for name in names.split_whitespace() {
            find(&root, &format!("{parent} {name}"));
        }
    }
}

#[test]
fn released_spellings_are_aliases_of_the_standard_names() {
    let root = Args::command();
    for (released, name) in [
        ("auth close", "enable"),
        ("auth open", "disable"),
        ("token draw", "generate"),
        ("token delete", "revoke"),
        ("cert authority", "ca"),
        ("cluster remove", "delete"),
        ("kv del", "delete"),
        ("queue rm", "delete-message"),
        ("queue delete", "delete"),
    ] {
        assert_eq!(find(&root, released).get_name(), name, "{released}");
    }
    for parent in ["kv", "role", "user", "session", "group", "counter", "fence", "barrier", "latch"] {
        assert_eq!(find(&root, &format!("{parent} rm")).get_name(), "delete", "{parent}");
    }
}

#[test]
fn guessed_subcommands_are_aliases_unless_they_can_be_names() {
    let root = Args::definition();
    for path in ["kv", "queue", "election", "session", "topic subscription"] {
        assert_eq!(find(&root, &format!("{path} list")).get_name(), "ls", "{path}");
    }
    assert_eq!(find(&root, "queue get").get_name(), "show");
    for parent in ["lock", "semaphore"] {
        assert!(find(&root, parent).find_subcommand("list").is_none(), "{parent}");
    }
}

#[test]
fn valid_command_lines_parse() {
    for line in [
        "coracle serve",
        "coracle serve --data d --name n1 --listen 127.0.0.1:1 --peer-listen 127.0.0.1:2 --print-config",
        "coracle serve --initial-cluster n1=127.0.0.1:7071,n2=127.0.0.1:7171 --quota 1GiB",
        "coracle dev --nodes 5 --ephemeral --base-port 9000",
        "coracle kv put a b --if-match 41 --ttl 30s",
        "coracle kv put a --if-absent",
        "coracle kv get a -o json --url http://h:1,http://h:2",
        "coracle -o ndjson kv ls app/",
        "coracle kv watch --prefix app/ --after 7",
        "coracle kv import dir --prefix x/",
        "coracle kv export dir --prefix x/",
        "coracle barrier create job --kind double --parties 5 --at-least",
        "coracle barrier enter step w1 --wait 10m --ttl 1m",
        "coracle barrier enter step w1 --durable",
        "coracle barrier enter job w1 --ttl 1m -- ./work.sh --fast",
        "coracle barrier leave job w1 --wait 0",
        "coracle latch create deploy --members api,db,web",
        "coracle latch await nightly --wait 2h",
        "coracle counter add seats -2 --min 0 --max 100",
        "coracle counter set sold -7 --if-match 41",
        "coracle group join workers w1 --payload 10.0.0.7 --ttl 30s",
        "coracle group show workers --min 3 --wait 1m",
        "coracle fence check printer-7 811",
        "coracle bench",
        "coracle bench put queue --clients 64 --time 10s --value-size 0",
        "coracle lock deploy",
        "coracle lock deploy --shared --wait 1m --ttl 30s --grace 5s -- make -j2",
        "coracle lock ls",
        "coracle semaphore gpu --limit 4 --permits 2 --wait 1m -- ./train.sh --fast",
        "coracle semaphore limit gpu 8",
        "coracle elect cron --value here --priority 9 -- ./cron.sh",
        "coracle election observe cron",
        "coracle election resign cron --session 7587d8aa00000001 --rejoin",
        "coracle lock show deploy",
        "coracle lock hold show -- true",
        "coracle lock break deploy --reason stuck",
        "coracle lock transfer deploy --from 7587d8aa00000001 --to 7587d8aa00000002",
        "coracle queue ls mail.",
        "coracle barrier ls",
        "coracle latch ls night",
        "coracle latch rm --prefix build-",
        "coracle counter ls",
        "coracle group ls",
        "coracle fence ls printer",
        "coracle recover --from old --data new",
        "coracle snapshot save dir --keep 48 --every 1h",
        "coracle snapshot save - --stale",
        "coracle snapshot verify -",
        "coracle kv get a --stale",
        "coracle compact --keep 100",
        "coracle hash",
        "coracle queue send mail hello --group g --priority 9 --delay 5m --dedup-id 7 --header a=b",
        "coracle queue receive mail --max 10 --wait 20s --visibility 1m --ack",
        "coracle queue nack mail r1:1-0.2 --delay 1m --uncounted --fatal --reason why",
        "coracle queue peek mail --state in-flight",
        "coracle queue open gather --signal go --held locks/boss --fence 7",
        "coracle queue work mail --parallel 4 -- ./deliver.sh --fast",
        "coracle topic pub orders.paid x --about k --ttl 1h --expect-last-seq 0 --header a=b",
        "coracle topic sub orders.> --from 2026-11-22T05:40:11Z",
        "coracle topic config settings --max-per-key 1 --reject",
        "coracle topic subscription set orders.* ship --from first --exclusive --filter a.*",
        "coracle topic subscription receive orders.paid mailer --max 10 --wait 20s --ack",
        "coracle topic subscription nack orders.paid mailer r1:x --delay 1m --fatal",
        "coracle session new --ttl 1m --name x --hold",
        "coracle service register web --port 80 --tag a --tag b --meta owner=ann -- ./serve --port 80",
        "coracle service register db --address db.example --permanent",
        "coracle service register db --port 5432 --check tcp --check-interval 1s --check-timeout 500ms",
        "coracle service watch web --settle 1s --min 2",
        "coracle service ls",
        "coracle service show web",
        "coracle service pick web --strategy sticky --for ann -n 3 --exclude a --exclude b --wait 5s",
        "coracle service watch web -- ./reload.sh",
        "coracle service drain web web-1 --deadline 1m",
        "coracle service config web --protect 0.5",
        "coracle queue config mail --order fair --rate unlimited --dedup while_waiting",
        "coracle rate take mail --rate 100/1m --burst 20 --tokens 2 --wait 5s",
        "coracle schedule set nightly --cron @daily --zone Europe/Berlin --topic ticks",
        "coracle schedule run nightly -- ./report.sh",
        "coracle schedule run sync --every 1m --catch-up-grace 5s --grace 1s -- ./sync.sh",
        "coracle schedule rm --prefix app.",
        "coracle txn file.json",
        "coracle events --family locks",
        "coracle cluster join n4 --peer h:1 --client-url http://h:2",
        "coracle completion zsh",
        "coracle version --curl",
    ] {
        parse(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

#[test]
fn invalid_command_lines_are_usage_errors() {
    for line in [
        "coracle",
        "coracle kv",
        "coracle kv get",
        "coracle kv put a b --if-match 41 --if-absent",
        "coracle kv put a b --ttl 30s --session 7587d8aa00000001",
        "coracle kv put a --ttl 1parsec",
        "coracle kv get a -o yaml",
        "coracle lock",
        "coracle lock deploy --wait soon",
        "coracle barrier enter job w1 --durable -- ./work.sh",
        "coracle compact",
        "coracle compact --keep 1 --revision 2",
        "coracle snapshot save dir --keep 0",
        "coracle snapshot save dir --every 10ms",
        "coracle dev --nodes 0",
        "coracle queue work mail",
        "coracle queue send mail x --priority 10",
        "coracle queue open gather --held locks/boss",
        "coracle topic sub orders.paid --from nowhere",
        "coracle topic sub orders.paid --from first --after 1",
        "coracle serve --what 1",
        "coracle session show nonsense",
        "coracle service register",
        "coracle service register web --meta owner",
        "coracle service register web --permanent -- ./serve",
        "coracle service pick web --strategy best",
        "coracle service config web --protect 2",
        "coracle queue config mail --burst 5",
        "coracle rate take mail",
        "coracle rate take mail --rate 100",
        "coracle schedule set nightly",
        "coracle schedule set nightly --cron @daily --every 1h",
        "coracle schedule set nightly --every 1h --zone UTC",
        "coracle schedule set nightly --every 1h --queue a --topic b",
        "coracle schedule run nightly --every 1h",
        "coracle schedule run nightly --queue reports -- ./report.sh",
        "coracle schedule run nightly --zone UTC -- ./report.sh",
        "coracle completion tcsh",
    ] {
        let error = parse(line).expect_err(line);
        assert_eq!(error.exit_code(), 2, "{line}");
    }
}

#[test]
fn arguments_after_two_dashes_go_to_the_child_command() {
    let Command::Lock(lock) = parse("coracle lock deploy -- make --wait -- x").unwrap().command else {
        panic!()
    };
    assert_eq!(lock.hold.claim.command, ["make", "--wait", "--", "x"]);
    assert_eq!(lock.hold.name.as_deref(), Some("deploy"));
}
