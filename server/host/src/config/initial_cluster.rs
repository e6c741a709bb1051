//! Parses `--initial-cluster`. Only one spelling is accepted, because all initial members must use the same list.

use super::address_syntax;
use super::value::SettingValue;

/// An initial member: its name and its peer address (`host:port`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialMember {
    pub name: String,
    pub peer: String,
}

/// The initial members of a cluster. Empty for a single-node cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InitialMembers(pub Vec<InitialMember>);

impl InitialMembers {
    /// Splits at commas and at the first `=` of each item, without validating the parts.
    pub(super) fn unchecked(text: &str) -> Self {
        let member = |item: &str| {
            let (name, peer) = item.split_once('=').unwrap_or((item, ""));
            InitialMember { name: name.to_owned(), peer: peer.to_owned() }
        };
        Self(text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(member).collect())
    }

    fn checked(self) -> Result<Self, String> {
        for (index, InitialMember { name, peer }) in self.0.iter().enumerate() {
            let item = if peer.is_empty() { name.clone() } else { format!("{name}={peer}") };
            let is_name = !name.is_empty() && name.trim() == name && !name.contains(char::is_control);
            if !is_name || address_syntax::peer(peer).is_err() {
                return Err(format!("expected NAME=HOST:PORT, such as n1=10.0.0.1:7071: {item}"));
            }
            if self.0[..index].iter().any(|other| other.name == *name || other.peer == *peer) {
                return Err(format!("listed twice: {item}"));
            }
        }
        Ok(self)
    }
}

impl SettingValue for InitialMembers {
    fn parse(text: &str) -> Result<Self, String> {
        Self::unchecked(text).checked().map_err(|reason| {
            match Self::unchecked(&suggest_spelling(text)).checked() {
                Ok(normalized) if !normalized.0.is_empty() => {
                    format!("expected a comma-separated list of NAME=HOST:PORT: write {}", normalized.show())
                }
                _ => reason,
            }
        })
    }

    fn show(&self) -> String {
        let items: Vec<_> = self.0.iter().map(|f| format!("{}={}", f.name, f.peer)).collect();
        items.join(",")
    }
}

/// Converts a list in another program's syntax to Coracle's, as a suggestion for the error message.
fn suggest_spelling(text: &str) -> String {
    let text = text.split('=').map(str::trim).collect::<Vec<_>>().join("=");
    let text =
        ["http://", "https://", "tcp://", "/", "\"", "'"].iter().fold(text, |text, it| text.replace(it, ""));
    text.replace(|c: char| c == ';' || c.is_whitespace(), ",")
}
