//! Collects what the source has and the import does not bring, for the warnings and the summary.

use serde::Serialize;

use super::MAX_LISTED_KEYS;

#[derive(Debug, Default, Serialize)]
pub struct LeftBehind(Vec<Omission>);

#[derive(Debug, Serialize)]
struct Omission {
    /// The kind of data, such as `users`.
    what: &'static str,
    reason: String,
    /// Empty if the names are unknown.
    names: Vec<String>,
    /// `false` if the import cannot tell whether the source has any such data.
    certain: bool,
}

impl LeftBehind {
    /// Adds these names, if there are any.
    pub fn add(&mut self, what: &'static str, reason: &str, names: impl IntoIterator<Item = String>) {
        let mut names = names.into_iter().peekable();
        match self.0.iter_mut().find(|it| it.what == what && it.reason == reason) {
            Some(same) => same.names.extend(names),
            None if names.peek().is_some() => {
                self.0.push(Omission {
                    what,
                    reason: reason.to_owned(),
                    names: names.collect(),
                    certain: true,
                });
            }
            None => {}
        }
    }

    pub fn add_unnamed(&mut self, what: &'static str, reason: String) {
        self.0.push(Omission { what, reason, names: Vec::new(), certain: true });
    }

    /// Adds a kind of data that the source may or may not have.
    pub fn add_possible(&mut self, what: &'static str, reason: &str) {
        self.0.push(Omission { what, reason: reason.to_owned(), names: Vec::new(), certain: false });
    }

    /// Whether nothing is left behind, or `None` if that is unknown.
    pub fn is_complete(&self) -> Option<bool> {
        if self.0.iter().any(|it| it.certain) { Some(false) } else { self.0.is_empty().then_some(true) }
    }

    /// Prints one warning for each kind of data and reason.
    pub fn report(&self) {
        for Omission { what, reason, names, certain } in &self.0 {
            if !certain {
                report!("coracle: note: any {what} are left behind, because {reason}");
                continue;
            }
            let listed = &names[..names.len().min(MAX_LISTED_KEYS)];
            let names = match names.len() - listed.len() {
                _ if names.is_empty() => String::new(),
                0 => format!(" names={listed:?}"),
                more => format!(" names={listed:?} and {more} more, which -o json lists"),
            };
            report!(
                "coracle: warning: the import is incomplete. Left behind: {what}, because {reason}{names}"
            );
        }
    }
}
