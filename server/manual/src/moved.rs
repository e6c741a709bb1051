//! Finds pages by the names that they had in earlier releases, whose error messages and alerts cite those URLs.
//!
//! Such a page is served in place, not redirected, so that it also reaches clients that do not follow redirects.

use super::PAGES;

/// The old and the current name of each top-level page.
const RENAMED: &[(&str, &str)] = &[
    ("ADDING_A_RECIPE", "internals/adding-a-recipe"),
    ("BACKUP", "operations/backup-restore"),
    ("COMING_FROM", "migration/from-zookeeper-consul-redis"),
    ("COMMANDS", "reference/running-commands"),
    ("COMMAND_LINE", "reference/cli-usage"),
    ("ETCD", "migration/etcd-compatibility"),
    ("ETCD_V2", "migration/etcd-v2"),
    ("GLOSSARY", "reference/glossary"),
    ("GUARANTEES", "concepts/consistency-and-guarantees"),
    ("HTTP", "reference/http-api"),
    ("INSTALLING", "operations/install"),
    ("MONITORING", "operations/monitoring"),
    ("MOVING", "migration/import-from-etcd"),
    ("OPERATING", "operations/clustering"),
    ("PEERS", "operations/peer-authentication"),
    ("PERFORMANCE", "reference/performance"),
    ("SECURITY", "operations/authentication"),
    ("SIMULATION", "internals/simulation"),
    ("SIZING", "operations/sizing"),
    ("START", "quickstart"),
    ("TESTING", "internals/testing"),
    ("TLS", "operations/tls"),
    ("TRACING", "operations/tracing"),
    ("UPGRADING", "operations/upgrade"),
];

/// Returns the current name and the text of the page that was served as `/docs/{name}`.
pub fn find(name: &str) -> Option<(&'static str, &'static str)> {
    match name.split_once('/').unwrap_or((name, "")) {
        ("problems", code) => super::find(&format!("reference/errors/{code}")),
        ("adr", file) => match file.split_once('-') {
            // An ADR keeps its number when its title changes.
            Some((number, _)) => {
                let start = format!("internals/adr/{number}-");
                PAGES.iter().find(|(page, _)| page.starts_with(&start)).copied()
            }
            None => super::find(&format!("internals/adr/{file}")),
        },
        _ => super::find(RENAMED.iter().find(|(old, _)| *old == name)?.1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every page of the releases since 0.1.1. `tests/releases/add` extends the list.
    const RELEASED: &str = include_str!("moved/released-pages.txt");

    #[test]
    fn every_released_page_is_found() {
        for name in RELEASED.lines() {
            assert!(crate::find(name).or_else(|| find(name)).is_some(), "{name}");
        }
    }

    #[test]
    fn old_names_lead_to_their_own_pages() {
        for (old, current) in [
            ("SECURITY", Some("operations/authentication")),
            ("problems", Some("reference/errors/README")),
            ("problems/", Some("reference/errors/README")),
            ("problems/lock_held", Some("reference/errors/lock_held")),
            ("adr", Some("internals/adr/README")),
            (
                "adr/0002-the-program-seam-is-opaque-bytes",
                Some("internals/adr/0002-recipes-use-opaque-bytes"),
            ),
            ("adr/000-a", None),
            ("adr/9999-a", None),
            ("problems/nothing", None),
            ("SECURITY/more", None),
            ("", None),
        ] {
            assert_eq!(find(old).map(|(name, _)| name), current, "{old}");
        }
    }
}
