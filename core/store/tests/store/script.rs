//! Interprets the scripts of the golden tests.
//!
//! Each stanza is one entry or one read. Only `at=` advances time. All keys are plain keys, and sessions have names.
//! A change is printed below the reply, one line per event. Guards and a transaction's operations are input lines.

mod versions;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use coracle_store::command::{
    Append, Delete, DeleteRange, Expiry, OnExpire, OpenSession, Put, Transaction, UpdateSession,
};
use coracle_store::program::NoProgram;
use coracle_store::{
    Action, Attach, Cause, Command, Condition, ContentType, Event, FeatureLevel, HistoryError,
    IdempotencyKey, Key, Loader, Millis, Operation, Outcome, Principal, RangePage, Record, Reply,
    ResourceType, Revision, Selection, Session, SessionId, Settings, Store, Table, Timestamp, WatcherId,
    Watchers,
};
use datadriven::TestCase;

use crate::rows_of;
use crate::words::{Words, comparison, fingerprint, kv, precondition, range, value};

pub struct Script {
    store: Store,
    now: Timestamp,
    sessions: Vec<String>,
    watchers: Watchers,
    watcher_names: BTreeMap<WatcherId, String>,
    /// The rows that a checkpoint on disk would have.
    disk: BTreeMap<(Table, Vec<u8>), Vec<u8>>,
}

impl Script {
    pub fn new() -> Self {
        Self {
            store: Store::new(Box::new(NoProgram), FeatureLevel::NEWEST),
            now: Timestamp(0),
            sessions: Vec::new(),
            watchers: Watchers::default(),
            watcher_names: BTreeMap::new(),
            disk: BTreeMap::new(),
        }
    }

    pub fn answer(&mut self, case: &TestCase) -> String {
        let mut words = Words::of(case);
        let mut text = match self.read(&mut words) {
            Some(text) => text,
            None => self.write(&mut words, &case.input),
        };
        words.done();
        if !text.ends_with('\n') {
            text.push('\n');
        }
        text
    }

    fn read(&mut self, words: &mut Words) -> Option<String> {
        Some(match words.verb.as_str() {
            "get" if words.has("rev") => {
                let key = kv(&words.text("key"));
                let at = words.number("rev").map(Revision);
                match self.store.get_at(&key, at.unwrap_or_default()) {
                    Ok(record) => record.map_or("absent".into(), |record| self.record(&record)),
                    Err(error) => history_error(error),
                }
            }
            "get" => {
                let record = self.store.get(&kv(&words.text("key")));
                record.map_or("absent".into(), |record| self.record(record))
            }
            "range" => {
                let range = range(words);
                self.store.range(&range).map_or_else(history_error, |page| self.page(&page))
            }
            "count" => {
                let range = range(words);
                self.store.count(&range).map_or_else(history_error, |count| count.to_string())
            }
            "history" => {
                let events = self.store.key_history(&kv(&words.text("key")));
                let line = |(revision, time, event): (Revision, Timestamp, &Event)| {
                    format!("@{revision} at={}ms {}\n", time.0, self.event(event))
                };
                let lines: Vec<String> = events.map(line).collect();
                none_if_empty(lines.into_iter().rev().collect())
            }
            "changes" => {
                let after = Revision(words.number("after").unwrap_or(0));
                match self.store.changes_after(after) {
                    Err(error) => history_error(error),
                    Ok(changes) => {
                        let mut text = String::new();
                        for change in changes {
                            for event in &change.events {
                                let _ = writeln!(text, "@{} {}", change.revision, self.event(event));
                            }
                        }
                        none_if_empty(text)
                    }
                }
            }
            "sessions" => none_if_empty(self.store.sessions().fold(String::new(), |mut text, session| {
                let keys: Vec<_> = self.store.view().attached(session.id).map(|key| self.name(key)).collect();
                let _ = writeln!(text, "{} keys={keys:?}", self.session(session));
                text
            })),
            "status" => {
                let size = self.store.history();
                format!(
                    "revision={} compacted={} now={}ms keys={} live={} changes={}",
                    self.store.revision(),
                    self.store.compact_revision(),
                    self.store.now().0,
                    self.store.key_count(),
                    self.store.live_bytes(),
                    size.changes
                )
            }
            "watch" => self.watch(words),
            "unwatch" => {
                let name = words.text("name");
                let id = *self.watcher_names.iter().find(|(_, other)| **other == name).expect("a watcher").0;
                self.watcher_names.remove(&id);
                self.watchers.remove(id);
                "ok".into()
            }
            "checkpoint" => self.checkpoint(),
            "restart" => self.restart(),
            _ => return self.read_versions(words),
        })
    }

    fn watch(&mut self, words: &mut Words) -> String {
        let selection = if let Some(key) = words.maybe("key") {
            Selection::Key(kv(&key))
        } else if let Some(prefix) = words.maybe("prefix") {
            Selection::Prefix(kv(&prefix).as_bytes().to_vec())
        } else if let Some(start) = words.maybe("start") {
            Selection::Range { start: kv(&start), end: kv(&words.text("end")) }
        } else if words.flag("sessions") {
            Selection::Prefix(vec![ResourceType::SESSION.0])
        } else {
            assert!(words.flag("all"), "key=, prefix=, start= end=, sessions or all");
            Selection::All
        };
        let id = self.watchers.insert(selection);
        self.watcher_names.insert(id, words.text("name"));
        "ok".into()
    }

    fn checkpoint(&mut self) -> String {
        let mut text = String::new();
        for row in rows_of(&self.store.take_delta()) {
            let name = match row.table {
                Table::Keys => self.name(&Key::from_bytes(&row.key).expect("a family")),
                Table::Changes if row.key[0] == 0xff => {
                    format!("tombstone {}", row.key[2..].escape_ascii())
                }
                Table::Changes => {
                    format!("from={}", u64::from_be_bytes(row.key[..].try_into().expect("eight bytes")))
                }
                Table::Head | Table::Replies => row.key.escape_ascii().to_string(),
            };
            let verb = if row.value.is_some() { "write" } else { "remove" };
            let _ = writeln!(text, "{verb} {:?} {name}", row.table);
            match row.value {
                Some(value) => self.disk.insert((row.table, row.key), value),
                None => self.disk.remove(&(row.table, row.key)),
            };
        }
        if text.is_empty() { "nothing to write".into() } else { text }
    }

    /// Reloads the store from its checkpoint. Later changes are lost here; a real node would replay them from the log.
    fn restart(&mut self) -> String {
        let mut loader = Loader::new(Box::new(NoProgram));
        for ((table, key), value) in &self.disk {
            loader.row(*table, key, value).expect("rows of a store");
        }
        match loader.finish() {
            Ok(store) => {
                self.store = store;
                format!("revision={}", self.store.revision())
            }
            Err(error) => error.to_string(),
        }
    }

    fn write(&mut self, words: &mut Words, input: &str) -> String {
        if let Some(at) = words.span("at") {
            self.now = Timestamp(at);
        }
        // A stanza's first line cannot contain a colon.
        let user = words.maybe("user").map(|name| format!("user:{name}"));
        let principal = Principal(user.or(words.maybe("as")).unwrap_or("anonymous".into()).into());
        let retry = words.maybe("retry");
        let comment = words.maybe("comment");
        let mut guards = vec![];
        let mut conditions = vec![];
        let mut then = vec![];
        let mut otherwise = vec![];
        for line in input.lines().filter(|line| !line.trim().is_empty()) {
            let (kind, rest) = line.trim().split_once(' ').expect("a line of if, then, else or guard");
            match kind {
                "guard" => guards.push(self.condition(rest)),
                "if" => conditions.push(self.condition(rest)),
                "then" => then.push(self.operation(&mut Words::parse(rest))),
                "else" => otherwise.push(self.operation(&mut Words::parse(rest))),
                other => panic!("{other} is not if, then, else or guard"),
            }
        }
        let action = match words.verb.as_str() {
            "noop" => Action::Noop,
            "txn" => Action::Transaction(Transaction { conditions, then, otherwise }),
            "expire" => {
                let names = words.list("sessions");
                Action::Expire(names.iter().map(|name| self.expiry(name)).collect())
            }
            "advance" => Action::Advance,
            "doubt" => {
                let missing = words.list("missing").iter().map(|name| self.expiry(name)).collect();
                Action::MarkSuspect(missing, words.list("renewed").iter().map(|name| self.id(name)).collect())
            }
            "compact" => Action::Compact(Revision(words.number("to").expect("to="))),
            "configure" => Action::Configure(Settings {
                quota_bytes: words.number("quota").expect("quota="),
                ..Settings::default()
            }),
            _ => versions::action(words).unwrap_or_else(|| Action::One(self.operation(words))),
        };
        let action = comment.into_iter().fold(action, |it, text| Action::WithComment(text.into(), it.into()));
        let idempotency =
            retry.map(|key| IdempotencyKey { key: key.into(), fingerprint: fingerprint(&action) });
        let command = Command { principal, idempotency, guards, action };
        self.apply(&command.encode())
    }

    fn apply(&mut self, command: &[u8]) -> String {
        let before = self.store.revision();
        let reply = self.store.apply(self.now, command);
        self.store.check_invariants().unwrap();
        let mut text = self.reply(&reply);
        let changes: Vec<_> = self.store.changes_after(before).expect("the newest").cloned().collect();
        for change in changes {
            for event in change.events.iter().filter(|it| it.key.resource_type() != ResourceType::VERSIONS) {
                let _ = writeln!(text, "  @{} {}", change.revision, self.event(event));
            }
            let mut woken = Vec::new();
            self.watchers.matching(&change, &mut |id| woken.push(self.watcher_names[&id].as_str()));
            woken.sort_unstable();
            if !woken.is_empty() {
                let _ = writeln!(text, "  wakes {}", woken.join(" "));
            }
        }
        text
    }

    fn operation(&mut self, words: &mut Words) -> Operation {
        let operation = match words.verb.as_str() {
            "put" => Operation::Put(Put {
                key: kv(&words.text("key")),
                value: value(words),
                content_type: ContentType::Text,
                attach: self.attach(words),
                precondition: precondition(words),
                return_previous: words.flag("previous"),
                deadline: None,
                keeps_value: None,
            }),
            "append" => Operation::Append(Append {
                directory: kv(&words.text("dir")),
                value: value(words),
                content_type: ContentType::Text,
                attach: self.attach(words),
                deadline: None,
            }),
            "delete" => Operation::Delete(Delete {
                key: kv(&words.text("key")),
                precondition: precondition(words),
                return_previous: words.flag("previous"),
            }),
            "delete-range" => Operation::DeleteRange(DeleteRange {
                start: kv(&words.maybe("start").unwrap_or_default()),
                end: words.maybe("end").map(|end| kv(&end)),
            }),
            "read" => Operation::Get(kv(&words.text("key"))),
            "open" => Operation::OpenSession(self.open(words, "session")),
            "update" => Operation::UpdateSession(UpdateSession {
                id: self.id(&words.text("session")),
                progress: words.number("progress").map(|progress| u8::try_from(progress).expect("small")),
                note: words.maybe("note").map(Into::into),
                meta: None,
            }),
            "close" => Operation::CloseSession(self.id(&words.text("session"))),
            "program" => Operation::Program(Vec::new().into()),
            other => panic!("{other} is no operation"),
        };
        words.done();
        operation
    }

    fn open(&mut self, words: &mut Words, name: &str) -> OpenSession {
        let name = words.text(name);
        let id = self.id(&name);
        OpenSession {
            name: name.into(),
            on_expire: if words.flag("release") { OnExpire::Release } else { OnExpire::Delete },
            stall_after: words.span("stall").map(Millis),
            lock_delay: words.span("lock_delay").map(Millis),
            ..OpenSession::new(id, Millis(words.span("ttl").unwrap_or(10_000)))
        }
    }

    fn attach(&mut self, words: &mut Words) -> Attach {
        if words.has("private") {
            Attach::Private(self.open(words, "private"))
        } else if let Some(name) = words.maybe("session") {
            Attach::Session(self.id(&name))
        } else if words.flag("keep") {
            Attach::Keep
        } else {
            Attach::None
        }
    }

    fn condition(&mut self, line: &str) -> Condition {
        let words: Vec<_> = line.split_whitespace().collect();
        let number = |text: &str| text.parse().expect("a number");
        let revision = |text| Revision(number(text));
        match words[..] {
            ["exists", key] => Condition::Exists { key: kv(key), exists: true },
            ["absent", key] => Condition::Exists { key: kv(key), exists: false },
            ["mod", key, sign, than] => {
                Condition::ModRevision { key: kv(key), comparison: comparison(sign), than: revision(than) }
            }
            ["create", key, sign, than] => {
                Condition::CreateRevision { key: kv(key), comparison: comparison(sign), than: revision(than) }
            }
            ["version", key, sign, than] => {
                Condition::Version { key: kv(key), comparison: comparison(sign), than: number(than) }
            }
            ["value", key, sign, than] => {
                Condition::Value { key: kv(key), comparison: comparison(sign), than: than.as_bytes().into() }
            }
            ["alive", name] => Condition::Alive(self.id(name)),
            ["program"] => Condition::Program(Vec::new().into()),
            _ => panic!("{line} is no condition"),
        }
    }

    /// Parses `ann` as that session at its current generation, and `ann.3` as the same session at generation 3.
    fn expiry(&mut self, text: &str) -> Expiry {
        let (name, generation) = text.split_once('.').unwrap_or((text, ""));
        let session = self.id(name);
        let now = || self.store.session(session).map_or(1, |session| session.generation);
        let generation = generation.parse().unwrap_or_else(|_| now());
        Expiry { session, generation }
    }

    fn id(&mut self, name: &str) -> SessionId {
        let position = self.sessions.iter().position(|other| other == name).unwrap_or_else(|| {
            self.sessions.push(name.into());
            self.sessions.len() - 1
        });
        SessionId(position as u64 + 1)
    }

    fn who(&self, id: SessionId) -> &str {
        usize::try_from(id.0).ok().and_then(|id| self.sessions.get(id - 1)).map_or("?", |name| name)
    }

    fn name(&self, key: &Key) -> String {
        match key.resource_type() {
            ResourceType::SESSION => {
                let id = u64::from_be_bytes(key.name().try_into().expect("eight bytes"));
                format!("session/{}", self.who(SessionId(id)))
            }
            _ => key.name().escape_ascii().to_string(),
        }
    }

    fn reply(&self, reply: &Reply) -> String {
        let mut text = match &reply.result {
            Ok(outcome) => self.outcome(outcome),
            Err(rejection) => format!("refused: {rejection}"),
        };
        if reply.replayed {
            let _ = write!(text, " (replayed from revision {})", reply.revision);
        }
        text.push('\n');
        text
    }

    fn outcome(&self, outcome: &Outcome) -> String {
        let previous = |record: &Option<Record>| {
            record.as_ref().map_or_default(|record| format!(" previous=({})", self.record(record)))
        };
        match outcome {
            Outcome::Etcd(_) => unreachable!("no script speaks etcd"),
            Outcome::None => "ok".into(),
            Outcome::Put(put) => {
                let session = put.session.map_or_default(|id| format!(" session={}", self.who(id)));
                format!(
                    "put {} version={}{session}{}",
                    self.name(&put.key),
                    put.version,
                    previous(&put.previous)
                )
            }
            Outcome::Deleted(deleted) => {
                let more = if deleted.more { " more" } else { "" };
                format!("deleted {}{more}{}", deleted.deleted, previous(&deleted.previous))
            }
            Outcome::Got(key, record) => {
                let record = record.as_ref().map_or("absent".into(), |record| self.record(record));
                format!("got {} {record}", self.name(key))
            }
            Outcome::Session(id) => format!("session {}", self.who(*id)),
            Outcome::Closed(keys) => {
                format!("closed {:?}", keys.iter().map(|key| self.name(key)).collect::<Vec<_>>())
            }
            Outcome::Transaction(transaction) => {
                let branch = if transaction.succeeded { "then" } else { "else" };
                let results =
                    transaction.results.iter().map(|outcome| format!("\n- {}", self.outcome(outcome)));
                format!("{branch}{}", results.collect::<String>())
            }
            Outcome::Expired(count) => format!("expired {count}"),
            Outcome::Compacted(revision) => format!("compacted {revision}"),
            Outcome::Program(_) => "program".into(),
            Outcome::Versions(outcome) => format!("{outcome:?}"),
        }
    }

    fn record(&self, record: &Record) -> String {
        let session = record.session().map_or_default(|id| format!(" session={}", self.who(id)));
        let value = if record.value.len() > 32 {
            format!("{} bytes", record.value.len())
        } else {
            record.value.escape_ascii().to_string()
        };
        let Record { create_revision, mod_revision, version, .. } = record;
        format!("{value} create={create_revision} mod={mod_revision} version={version}{session}")
    }

    fn session(&self, session: &Session) -> String {
        let progress = session.progress.map_or_default(|progress| format!(" progress={progress}"));
        let note = session.note.as_ref().map_or_default(|note| format!(" note={note}"));
        let private = if session.private { " private" } else { "" };
        let since = |what: &str, at: Option<Timestamp>| at.map(|at| format!(" {what}={}ms", at.0));
        let stalled = since("stalled", session.stalled).unwrap_or_default();
        let suspect = since("suspect", session.suspect).unwrap_or_default();
        let name = self.who(session.id);
        let generation = session.generation;
        format!("{name} generation={generation}{progress}{note}{private}{stalled}{suspect}")
    }

    fn event(&self, event: &Event) -> String {
        let name = self.name(&event.key);
        let cause = match event.cause {
            Cause::Command => "",
            Cause::SessionExpired => " cause=session_expired",
            Cause::SessionClosed => " cause=session_closed",
            Cause::Broken => " cause=broken",
            Cause::Expired => " cause=expired",
        };
        match &event.record {
            Some(record) if event.key.resource_type() == ResourceType::SESSION => {
                let session = Session::decode(&record.value).expect("a session");
                format!("put session/{}{cause}", self.session(&session))
            }
            Some(record) => {
                let verb = if event.previous.is_none() { "create" } else { "put" };
                format!("{verb} {name}={}{cause}", self.record(record))
            }
            None => format!("delete {name}{cause}"),
        }
    }

    fn page(&self, page: &RangePage) -> String {
        let line = |(key, record): &(Key, std::sync::Arc<Record>)| {
            format!("{}={}\n", self.name(key), self.record(record))
        };
        let more = if page.more { " more" } else { "" };
        format!("{}revision={}{more}", page.items.iter().map(line).collect::<String>(), page.revision)
    }
}

fn history_error(error: HistoryError) -> String {
    match error {
        HistoryError::Compacted(oldest) => format!("error: compacted, the oldest is {oldest}"),
        HistoryError::BeforeRestore(epoch) => format!("error: before epoch {epoch}"),
        HistoryError::Future(newest) => format!("error: in the future, the newest is {newest}"),
        HistoryError::Archived | HistoryError::Missing => "error: not in memory".to_owned(),
    }
}

fn none_if_empty(text: String) -> String {
    if text.is_empty() { "none".into() } else { text }
}
