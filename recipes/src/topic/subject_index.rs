//! Finds the stored subjects that match a name, without visiting those that do not.
//!
//! An index is any set of keys that have an encoded subject after a common prefix. Sorted keys form a trie of the
//! subjects' tokens, so a search takes three lookups for each token and matching branch.

use coracle_store::{Key, View};

use crate::shared::names::{self, TERMINATOR};

/// Returns the key prefix of each subject under `index` that covers `name`. It ends after the encoded subject.
pub(super) fn covering(view: View<'_>, index: &Key, name: &str) -> Vec<Key> {
    let exists = |prefix: &Key| view.forward_from_prefix(prefix.clone()).next().is_some();
    let mut found = Vec::new();
    let mut branches: Vec<Key> = Some(index.clone()).filter(exists).into_iter().collect();

    let mut tokens = name.split('.').peekable();
    while !branches.is_empty()
        && let Some(token) = tokens.next()
    {
        found.extend(branches.iter().map(|branch| branch.extended(&[b">", &TERMINATOR])).filter(exists));

        let separator: &[u8] = if tokens.peek().is_some() { b"." } else { &TERMINATOR };
        let literal = names::encode_prefix(token);
        // A message key can have wildcards as tokens, which must not match their branches a second time.
        let choices: &[&[u8]] = if matches!(token, "*" | ">") { &[b"*"] } else { &[b"*", &literal] };
        let longer =
            branches.iter().flat_map(|it| choices.iter().map(|choice| it.extended(&[choice, separator])));
        branches = longer.filter(exists).collect();
    }

    found.extend(branches);
    found
}
