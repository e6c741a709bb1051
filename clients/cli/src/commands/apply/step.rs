//! The plan for one object: its current and declared settings, and the request that changes them.

use std::fmt::Write as _;

use coracle_client::Error;
use futures::future::LocalBoxFuture;
use serde::Serialize;
use serde_json::Value;
use similar::TextDiff;

use crate::support::exit::Failure;

/// [`Failure::Usage`] is a mistake in the entry. Its message starts with the field and a colon, if it concerns one.
pub type Planned<'a> = Result<Step<'a>, Failure>;

pub struct Step<'a> {
    /// Null if the object has no settings yet.
    pub before: Value,
    pub after: Value,
    /// Only the cluster can compare a secret, so the request is sent even if the settings are equal.
    pub has_secret: bool,
    pub warning: Option<String>,
    pub warning_if_unchanged: Option<String>,
    /// Returns whether the object has changed.
    write: LocalBoxFuture<'a, Result<bool, Error>>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Created,
    Changed,
    Unchanged,
    /// The object does not exist and cannot be created any more, or `--best-effort` has left it as it is.
    Skipped,
}

impl<'a> Step<'a> {
    pub fn new<T: Serialize>(
        before: Option<T>,
        after: T,
        write: impl Future<Output = Result<bool, Error>> + 'a,
    ) -> Planned<'a> {
        let before = serde_json::to_value(before)?;
        let after = serde_json::to_value(after)?;
        Ok(Self {
            before,
            after,
            has_secret: false,
            warning: None,
            warning_if_unchanged: None,
            write: Box::pin(write),
        })
    }

    pub fn skipped() -> Self {
        let write = Box::pin(std::future::ready(Ok(false)));
        Self {
            before: Value::Null,
            after: Value::Null,
            has_secret: false,
            warning: None,
            warning_if_unchanged: None,
            write,
        }
    }

    pub fn with_secret(self, has_secret: bool) -> Self {
        Self { has_secret, ..self }
    }

    /// Marks an object that has stopped because its author has lost access. Writing it again makes the caller its author.
    pub fn denied(mut self, is_denied: bool) -> Self {
        if is_denied {
            self.before["stopped"] = "permission_denied".into();
        }
        self
    }

    pub fn planned(&self) -> Outcome {
        match &self.before {
            Value::Null if self.after.is_null() => Outcome::Skipped,
            Value::Null => Outcome::Created,
            before if *before == self.after => Outcome::Unchanged,
            _ => Outcome::Changed,
        }
    }

    /// Sends the request if it is needed. Call it at most once.
    pub async fn run(&mut self) -> Result<Outcome, Error> {
        let has_changed = self.is_needed() && self.write.as_mut().await?;
        Ok(self.outcome(has_changed))
    }

    pub fn is_needed(&self) -> bool {
        self.has_secret || self.before != self.after
    }

    pub fn outcome(&self, has_changed: bool) -> Outcome {
        match self.planned() {
            Outcome::Unchanged if has_changed => Outcome::Changed,
            // A request that was repeated after a lost response reports no change, so the plan decides otherwise.
            planned => planned,
        }
    }

    /// The settings that differ, one on each line.
    pub fn diff(&self) -> String {
        let before = lines("", &self.before);
        let after = lines("", &self.after);
        let mut text = String::new();
        for change in TextDiff::from_lines(&before, &after).iter_all_changes() {
            if change.tag() != similar::ChangeTag::Equal {
                let _ = write!(text, "  {} {change}", change.tag());
            }
        }
        text
    }
}

fn lines(path: &str, value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::Object(fields) if path.is_empty() || !fields.is_empty() => {
            fields.iter().map(|(name, value)| lines(&format!("{path}.{name}"), value)).collect()
        }
        Value::Array(items) => items.iter().map(|item| lines(path, item)).collect(),
        _ => format!("{}: {value}\n", path.trim_start_matches('.')),
    }
}

/// Returns `None` if the object does not exist.
pub fn found<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(Error::Problem(problem))
            if problem.status == 404
                && problem.error_code() != coracle_client::api::ErrorCode::RouteNotFound =>
        {
            Ok(None)
        }
        read => read.map(Some),
    }
}
