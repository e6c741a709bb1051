//! The commands and what they share.

use std::sync::LazyLock;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;

use crate::connection::Connection;
use crate::{
    access, barrier, bench, cert, cluster, counter, dashes, dev, election, events, fence, group, import_etcd,
    kv, latch, lock, queue, ready, restore, semaphore, serve, service, session, snapshot, topic, txn, upkeep,
};

/// What `--version` prints after the program's name. Packaging scripts take the first word as the version.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let (version, commit) = (env!("CARGO_PKG_VERSION"), env!("BUILD_COMMIT"));
    format!("{version} (commit {commit}, feature level {})", coracle_server::FEATURE_LEVEL)
});

/// Coordination service: replicated keys, locks and sessions, driven by plain HTTP.
#[derive(Debug, Parser)]
#[command(
    name = "coracle",
    version = VERSION.as_str(),
    max_term_width = 110,
    after_help = "Examples:\n  coracle dev --ephemeral                     three nodes on this machine, to try things\n  \
                  coracle kv put app/color blue\n  coracle kv watch --prefix app/\n  \
                  coracle lock deploy -- ./deploy.sh\n\nExit codes: 0 ok, 1 error, 2 usage, 3 not found, 4 condition \
                  failed or not acquired, 5 unavailable,\n6 not allowed, 124 wait ran out, 125 claim lost, else that of the command run"
)]
pub struct Args {
    #[command(flatten)]
    pub connection: Connection,
    #[command(subcommand)]
    pub command: Command,
}

impl Args {
    /// What this process was started with. Ends it after help and errors of usage.
    pub fn of_process() -> Self {
        let root = Self::command();
        let words = dashes::protect(&root, std::env::args_os());
        let parsed =
            root.try_get_matches_from(&words).and_then(|mut found| Self::from_arg_matches_mut(&mut found));
        let parsed = parsed.and_then(|args| {
            let is_serve = matches!(args.command, Command::Serve(_));
            serve::flag_of_clients(&words).filter(|_| is_serve).map_or(Ok(args), Err)
        });
        parsed.unwrap_or_else(|error| serve::refuse(&words, &error))
    }
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node
    Serve(serve::Serve),
    /// Run a throw-away cluster on this machine
    Dev(dev::Dev),
    /// Make certificates, and a secret for the nodes
    #[command(subcommand)]
    Cert(cert::Cert),
    /// Keys and values
    #[command(subcommand)]
    Kv(kv::Kv),
    /// Hold a lock, while a command runs or until interrupted
    Lock(lock::Lock),
    /// Hold permits of a semaphore, while a command runs or until interrupted
    Semaphore(semaphore::Semaphore),
    /// Lead, while a command runs or until interrupted
    Elect(election::Elect),
    /// Elections: who leads, and who would follow
    #[command(subcommand)]
    Election(election::Election),
    /// Queues: send, receive, work
    #[command(subcommand)]
    Queue(queue::Queue),
    /// Barriers: meet others, wait at gates
    #[command(subcommand)]
    Barrier(barrier::Barrier),
    /// Latches: count down, wait until all have
    #[command(subcommand)]
    Latch(latch::Latch),
    /// Counters and blocks of ids
    #[command(subcommand)]
    Counter(counter::Counter),
    /// Groups: be a member, see who is
    #[command(subcommand)]
    Group(group::Group),
    /// Fences: check tokens for stores that cannot
    #[command(subcommand)]
    Fence(fence::Fence),
    /// Services: who can be called, and whom to call next
    #[command(subcommand)]
    Service(service::Service),
    /// Topics: publish, subscribe
    #[command(subcommand)]
    Topic(topic::Topic),
    /// Sessions: what locks and ephemeral keys live with
    #[command(subcommand)]
    Session(session::Session),
    /// Send a transaction
    Txn(txn::Txn),
    /// Follow the changes of all families
    Events(events::Events),
    /// The cluster and its members
    #[command(subcommand)]
    Cluster(cluster::Cluster),
    /// Close a cluster, and write its first administrator's token to a file
    Init(access::Init),
    /// Roles: what their holders may do, and how much
    #[command(subcommand)]
    Role(access::role::Role),
    /// Users, their roles and passwords
    #[command(subcommand)]
    User(access::user::User),
    /// Tokens for programs
    #[command(subcommand)]
    Token(access::token::Token),
    /// Who the cluster takes you for, and what you may do
    #[command(after_help = "Example:\n  coracle whoami --user ann")]
    Whoami,
    /// Open a cluster or close it again; log in and out
    #[command(subcommand)]
    Auth(access::Auth),
    /// Backups: save, verify, restore
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Bring keys and leases over from etcd, or from a snapshot of it
    ImportEtcd(import_etcd::Import),
    /// Whether a node takes requests; exit code 5 if not
    #[command(after_help = ready::HELP)]
    Ready,
    /// Make a new cluster out of what one member has on its disk
    Recover(restore::Recover),
    /// Forget history
    Compact(upkeep::Compact),
    /// A hash of the state: equal on all nodes at equal revisions
    #[command(after_help = "Example:\n  coracle hash -o raw")]
    Hash,
    /// Measure how fast the cluster answers from here
    Bench(bench::Bench),
    /// Print the completion script of a shell
    #[command(after_help = "Example:\n  coracle completion bash > /etc/bash_completion.d/coracle")]
    Completion { shell: Shell },
    /// Version of this program, and of the node that answers
    #[command(after_help = "Example:\n  coracle version -o json")]
    Version,
}

impl Command {
    /// The file that its value is read from.
    pub fn value_file(&self) -> Option<&std::path::PathBuf> {
        match self {
            Self::Kv(kv::Kv::Put(kv::Put { value, .. }))
            | Self::Queue(queue::Queue::Send(queue::Send { value, .. }))
            | Self::Topic(topic::Topic::Pub(topic::Publish { value, .. })) => value.file.as_ref(),
            _ => None,
        }
    }

    /// Whether it is typically started at boot, beside the nodes, and runs for good.
    pub fn is_service(&self) -> bool {
        matches!(
            self,
            Self::Elect(_)
                | Self::Queue(queue::Queue::Work(_))
                | Self::Service(service::Service::Register(_))
        )
    }

    /// Whether it reads or waits before it changes something. Any other change is refused by a stale client in time.
    pub fn holds_or_writes(&self) -> bool {
        self.is_service()
            || matches!(
                self,
                Self::Kv(kv::Kv::Edit(_) | kv::Kv::Import(_))
                    | Self::Bench(_)
                    | Self::ImportEtcd(_)
                    | Self::Init(_)
            )
    }

    /// Whether it may run a command of the user's, with which it then shares the terminal.
    pub fn may_run_another(&self) -> bool {
        matches!(
            self,
            Self::Lock(_)
                | Self::Semaphore(_)
                | Self::Elect(_)
                | Self::Service(_)
                | Self::Queue(queue::Queue::Work(_))
                | Self::Kv(kv::Kv::Edit(_))
        ) || matches!(self, Self::Kv(kv::Kv::Watch(watch)) if !watch.command.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(line.split(' '))
    }

    #[test]
    fn the_definition_is_consistent() {
        Args::command().debug_assert();
    }

    #[test]
    fn a_key_is_deleted_with_the_words_of_other_commands() {
        for line in ["coracle kv rm a", "coracle kv delete a"] {
            assert!(matches!(parse(line).unwrap().command, Command::Kv(kv::Kv::Del(_))), "{line}");
        }
    }

    /// An option of a command would silently be given what was meant for the connection, or its default.
    #[test]
    fn no_command_shadows_an_option_of_all() {
        fn walk(command: &clap::Command, global: &[(String, Option<String>)]) {
            for arg in command.get_arguments().filter(|arg| !arg.is_global_set()) {
                let (id, long) = (arg.get_id().as_str(), arg.get_long());
                let taken = |(of, by): &&(String, Option<String>)| {
                    of == id || (long.is_some() && long == by.as_deref())
                };
                let shadowed = global.iter().find(taken);
                assert_eq!(shadowed, None, "{} {id}", command.get_name());
            }
            command.get_subcommands().for_each(|inner| walk(inner, global));
        }
        let root = Args::command();
        let global = root.get_arguments().filter(|arg| arg.is_global_set());
        let global: Vec<_> =
            global.map(|a| (a.get_id().to_string(), a.get_long().map(str::to_owned))).collect();
        assert!(global.iter().any(|(id, _)| id == "timeout"));
        root.get_subcommands().for_each(|command| walk(command, &global));
    }

    #[test]
    fn every_command_has_examples() {
        fn walk(command: &clap::Command, path: &str, missing: &mut BTreeSet<String>) {
            let path = format!("{path} {}", command.get_name());
            let helped = command.get_after_help().is_some_and(|help| help.to_string().contains("Example"));
            if !command.has_subcommands() && !command.is_hide_set() && command.get_name() != "help" && !helped
            {
                missing.insert(path.clone());
            }
            command.get_subcommands().for_each(|inner| walk(inner, &path, missing));
        }
        let mut missing = BTreeSet::new();
        walk(&Args::command(), "", &mut missing);
        assert_eq!(missing, BTreeSet::new());
    }

    /// Scripts use these names, so none goes by mistake.
    #[test]
    fn no_command_is_lost() {
        let promised = "
            serve dev txn events compact hash bench completion version elect ready init whoami
            role set|show|ls|list|rm|delete
            user add|set|password|show|logins|ls|list|rm|delete
            token new|rotate|show|ls|list|revoke|draw|rescue
            auth status|check|open|close|login|logout
            kv get|put|del|ls|tree|watch|history|edit|import|export
            session ls|show|rm|new
            lock ls|show|break|transfer
            semaphore ls|show|limit
            election ls|show|observe|resign|transfer
            queue send|receive|ack|nack|peek|ls|show|config|purge|redrive|pause|resume|work
            topic pub|sub|ls|show|subscription
            service register|ls|show|pick|watch|drain
            barrier enter|leave|ls|show
            latch await|down|ls|show
            counter get|add|set|ls
            group join|ls|show
            fence check|ls|show
            snapshot save|verify|restore
            cluster status|members|join|remove|promote|transfer|health";
        let root = Args::command();
        for line in promised.lines().map(str::trim).filter(|line| !line.is_empty()) {
            let (first, rest) = line.split_once(' ').unwrap_or((line, ""));
            let (under, words): (_, Vec<&str>) = if rest.contains('|') {
                let under = root.find_subcommand(first);
                (under.unwrap_or_else(|| panic!("coracle {first}")), rest.split('|').collect())
            } else {
                (&root, line.split(' ').collect())
            };
            for word in words {
                assert!(under.find_subcommand(word).is_some(), "coracle {} {word}", under.get_name());
            }
        }
    }

    #[test]
    fn lines_that_parse() {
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
            "coracle service ls",
            "coracle service show web",
            "coracle service pick web --strategy sticky --for ann -n 3 --exclude a --exclude b --wait 5s",
            "coracle service watch web -- ./reload.sh",
            "coracle service drain web web-1 --deadline 1m",
            "coracle service config web --protect 0.5",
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
    fn lines_that_do_not() {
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
            "coracle completion tcsh",
        ] {
            let error = parse(line).expect_err(line);
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }

    #[test]
    fn what_follows_two_dashes_belongs_to_the_command() {
        let Command::Lock(lock) = parse("coracle lock deploy -- make --wait -- x").unwrap().command else {
            panic!()
        };
        assert_eq!(lock.hold.claim.command, ["make", "--wait", "--", "x"]);
        assert_eq!(lock.hold.name.as_deref(), Some("deploy"));
    }
}
