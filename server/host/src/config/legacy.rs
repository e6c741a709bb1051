//! Keeps the settings of data directories that earlier versions created with stray quotes, newlines or semicolons.
//!
//! Those versions took such values literally. For such a directory they keep that meaning, so it still opens with the
//! command line that created it.

use std::path::PathBuf;

use coracle_raft::storage::identity::NodeIdentity;

use super::layers::{Layers, unquote};
use super::value::SettingValue;
use super::{InitialMember, InitialMembers, paths};

/// The identity in the configured data directory, if a node has already used that directory.
#[derive(Default)]
pub struct LegacySettings(Option<NodeIdentity>);

impl LegacySettings {
    pub fn of(layers: &Layers) -> Self {
        // Errors in the directory are reported later, when the node opens it.
        Self(layers.read("data", PathBuf::read).ok().and_then(|data| NodeIdentity::read(&data).ok()?))
    }

    pub fn name(&self, text: &str) -> Result<String, String> {
        let own =
            self.0.as_ref().and_then(|identity| identity.members.iter().find(|(id, _)| *id == identity.node));
        match (own, unquote(text)) {
            (Some((_, own)), name) if unquote(&own.name) == name => Ok(own.name.clone()),
            (_, name) if name.starts_with("--") => Err("expected a name, found a flag".to_owned()),
            (_, name) if name.contains(char::is_control) => {
                Err("a name must not contain a tab, newline or other control character".to_owned())
            }
            (_, name) => Ok(name.to_owned()),
        }
    }

    /// The cluster token as spelled at bootstrap, even if its newline or quotes have since been removed from the
    /// setting.
    pub fn token(&self, text: &str) -> String {
        let token = unquote(text);
        let ended = ["\n", "\r\n", "\r"].map(|end| format!("{token}{end}"));
        let quoted = ['"', '\''].map(|quote| format!("{quote}{token}{quote}"));
        let mut spellings = std::iter::once(text.to_owned()).chain(ended).chain(quoted);
        let made_with =
            self.0.as_ref().and_then(|identity| spellings.find(|it| identity.was_bootstrapped_with(it)));
        made_with.unwrap_or_else(|| token.to_owned())
    }

    pub fn initial_members(&self, text: &str) -> Result<InitialMembers, String> {
        InitialMembers::read(text).or_else(|reason| {
            let listed = InitialMembers::unchecked(text);
            let made = |identity: &NodeIdentity| {
                // This node's recorded address may have come from --advertise-peer.
                let is_member = |it: &InitialMember| {
                    identity
                        .members
                        .iter()
                        .any(|(id, m)| m.name == it.name && (m.peer == it.peer || *id == identity.node))
                };
                identity.is_initial_member
                    && identity.members.len() == listed.0.len()
                    && listed.0.iter().all(is_member)
            };
            if self.0.as_ref().is_some_and(made) { Ok(listed) } else { Err(reason) }
        })
    }
}

/// Warnings about settings that were accepted only because of what is already on disk.
pub fn warnings(layers: &Layers) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Ok(data) = layers.read("data", PathBuf::read)
        && layers.read("data", paths::normalize).as_ref() != Ok(&data)
    {
        let data = std::path::absolute(&data).unwrap_or(data);
        let data = data.to_string_lossy();
        warnings.push(format!(
            "--data is used literally, because a directory with exactly that name exists path={data:?}"
        ));
    }
    if let Err(error) = layers.read("initial_cluster", InitialMembers::read) {
        warnings.push(format!(
            "--initial-cluster is invalid and is accepted only because the data directory was created with it. The node cannot find other members from this list; add them with --join: {error}"
        ));
    }
    warnings
}
