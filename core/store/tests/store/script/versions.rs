//! Interprets the stanzas about key versions.

use std::fmt::Write as _;

use coracle_store::versions::{KeyVersion, Scope, VersionCommand};
use coracle_store::{Action, Cause, Key, Millis, Record, Rejection, ResourceType, Revision};

use super::{Script, none_if_empty};
use crate::words::{Words, kv};

fn scope(words: &mut Words) -> Scope {
    match words.maybe("key") {
        Some(key) => Scope::Key(kv(&key)),
        None => Scope::Prefix(kv(&words.text("prefix"))),
    }
}

pub fn action(words: &mut Words) -> Option<Action> {
    let command = match words.verb.as_str() {
        "set-policy" => VersionCommand::SetPolicy {
            prefix: kv(&words.text("prefix")),
            keep: words.number("keep").expect("keep="),
            keep_deleted: Millis(words.span("deleted").unwrap_or(3_600_000)),
        },
        "delete-policy" => VersionCommand::DeletePolicy(kv(&words.text("prefix"))),
        "purge" => VersionCommand::Purge { scope: scope(words), from: None },
        "rollback" => VersionCommand::Rollback {
            scope: scope(words),
            revision: Revision(words.number("to").expect("to=")),
            if_unchanged_since: words.number("unchanged").map(Revision),
        },
        _ => return None,
    };
    Some(Action::Versions(Box::new(command)))
}

impl Script {
    pub(super) fn read_versions(&self, words: &mut Words) -> Option<String> {
        let lines = match words.verb.as_str() {
            "versions" => self.versions(&scope(words)),
            "diff" => self.diff(&scope(words), Revision(words.number("from").expect("from="))),
            "due" => Ok(self.store.due().map(|at| format!("{}ms", at.0)).into_iter().collect()),
            "version-rows" => {
                let rows = self.store.view().scan(ResourceType::VERSIONS, &[]);
                Ok(rows.map(|(key, record)| format!("{key:?} = {:?}", record.value)).collect())
            }
            _ => return None,
        };
        Some(lines.map_or_else(|error| format!("refused: {error}"), |lines| none_if_empty(lines.join("\n"))))
    }

    fn keys_with_versions(&self, scope: &Scope) -> Vec<Key> {
        let versions = self.store.versions();
        let first = versions.next_key(scope, scope.first());
        std::iter::successors(first, |key| versions.next_key(scope, &key.extended(&[&[0]]))).collect()
    }

    fn versions(&self, scope: &Scope) -> Result<Vec<String>, Rejection> {
        let versions = self.store.versions();
        versions.policy_of(scope)?;
        let keys = self.keys_with_versions(scope);
        let recorded = keys.iter().flat_map(|key| versions.up_to(key, self.store.revision()));
        Ok(recorded.chain(versions.unrecorded(scope.first())).map(|it| self.version(&it)).collect())
    }

    fn version(&self, version: &KeyVersion) -> String {
        let state = self.state(version.record.as_ref());
        let mut text = format!("{} @{} {state}", self.name(&version.key), version.revision);
        let details = [
            ("at", version.time.map(|time| format!("{}ms", time.0))),
            ("by", version.author.as_ref().map(|author| author.0.to_string())),
            ("comment", version.comment.as_deref().map(str::to_owned)),
            ("cause", (version.cause != Cause::Command).then(|| format!("{:?}", version.cause))),
        ];
        for (name, detail) in details.into_iter().filter_map(|(name, detail)| Some((name, detail?))) {
            let _ = write!(text, " {name}={detail}");
        }
        text
    }

    fn state(&self, record: Option<&Record>) -> String {
        record.map_or("absent".into(), |record| self.record(record))
    }

    fn diff(&self, scope: &Scope, from: Revision) -> Result<Vec<String>, Rejection> {
        let versions = self.store.versions();
        let mut lines = Vec::new();
        versions.check_revision(scope, from)?;
        for key in self.keys_with_versions(scope) {
            if let Some(it) = versions.difference_within(scope, &key, [from, self.store.revision()])? {
                let before = self.state(it.before.as_ref());
                let after = self.state(it.after.as_ref());
                lines.push(format!("{}: {before} -> {after}", self.name(&key)));
            }
        }
        Ok(lines)
    }
}
