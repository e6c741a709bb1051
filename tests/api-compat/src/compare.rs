//! Applies the rules of ADR 0032 to two API surfaces.

use std::collections::BTreeSet;

use crate::surface::{Entry, Fields, Shape, Surface};

/// Returns one message for each violation, with its fix.
pub fn findings(released: &Surface, current: &Surface) -> Vec<String> {
    let mut found = Vec::new();
    for (signature, old) in &released.items {
        let as_const = signature.replacen("pub fn ", "pub const fn ", 1);
        match current.items.get(signature).or(current.items.get(&as_const)) {
            Some(new) => found.extend(changed_shape(old, new)),
            None => found.push(missing(signature, old, released, current)),
        }
    }
    let released_paths: BTreeSet<&str> = released.items.values().map(|entry| entry.path.as_str()).collect();
    let added = current.items.values().filter(|entry| !released_paths.contains(entry.path.as_str()));
    found.extend(added.filter_map(not_extensible));
    found
}

fn missing(signature: &str, old: &Entry, released: &Surface, current: &Surface) -> String {
    if signature.starts_with("impl") {
        return format!(
            "a released trait implementation is missing\n  was: {signature}\n  \
             fix: restore it. For an auto trait such as Send or Sync, look for a new field that lacks the trait"
        );
    }
    let replacement = current.items.iter().find(|(signature, new)| {
        new.path == old.path && !signature.starts_with("impl") && !released.items.contains_key(*signature)
    });
    match replacement {
        Some((now, _)) => format!(
            "`{}` changed its signature\n  was: {signature}\n  now: {now}\n  \
             fix: restore the signature, and add the new form under another name",
            old.path
        ),
        None => format!(
            "`{}` was removed or renamed\n  was: {signature}\n  \
             fix: restore it. A renamed type can keep its old name with `pub use New as Old`",
            old.path
        ),
    }
}

fn changed_shape(old: &Entry, new: &Entry) -> Option<String> {
    const SUCCESSOR: &str =
        "mark the field #[added], or restore the type and make the change in a #[non_exhaustive] successor";
    // Removed members are reported as missing items.
    let gained = |what: &str, old: &BTreeSet<String>, new: &BTreeSet<String>| {
        let added: Vec<&str> = new.difference(old).map(String::as_str).collect();
        (!added.is_empty()).then(|| format!("gained {what}: {}", added.join(", ")))
    };
    let (problem, fix) = match (&old.shape, &new.shape) {
        (Shape::Open, _) => return None,
        (Shape::Struct(old), Shape::Struct(new)) | (Shape::Variant(old), Shape::Variant(new)) => {
            match (old, new) {
                (Fields::Named(old), Fields::Named(new)) => {
                    (gained("fields, which breaks literals and patterns", old, new)?, SUCCESSOR)
                }
                _ if old == new => return None,
                _ => ("changed between unit, tuple and named fields".to_owned(), SUCCESSOR),
            }
        }
        (Shape::Enum(old), Shape::Enum(new)) => {
            (gained("variants, which breaks exhaustive matches", old, new)?, SUCCESSOR)
        }
        (
            Shape::Trait { required: old, dyn_compatible: was_dyn },
            Shape::Trait { required: new, dyn_compatible: is_dyn },
        ) => match gained("required items, which breaks implementations", old, new) {
            Some(problem) => (problem, "provide a default, or add another trait"),
            None if *was_dyn && !is_dyn => {
                ("can no longer be used as `dyn`".to_owned(), "add `where Self: Sized` to the new method")
            }
            None => return None,
        },
        _ => ("became #[non_exhaustive] or gained a private field".to_owned(), SUCCESSOR),
    };
    Some(format!("`{}` {problem}\n  fix: {fix}", old.path))
}

fn not_extensible(new: &Entry) -> Option<String> {
    let fix = match new.shape {
        Shape::Struct(_) => {
            "mark the struct #[non_exhaustive] and give it `Default` or `new`, or make a field private"
        }
        Shape::Enum(_) => "mark the enum #[non_exhaustive]",
        Shape::Variant(Fields::Named(_)) => {
            "mark the variant #[non_exhaustive], or move its fields into a #[non_exhaustive] struct"
        }
        _ => return None,
    };
    Some(format!("`{}` is new and not extensible\n  fix: {fix}", new.path))
}
