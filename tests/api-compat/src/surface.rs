//! Reduces documented libraries to the facts that other crates can rely on.
//!
//! The `public-api` crate renders the signatures. This module adds what a signature does not show, such as
//! whether a struct can be built with a literal, and removes what callers cannot observe, such as the private
//! module that defines a type.

use std::collections::{BTreeMap, BTreeSet};

use public_api::PublicItem;
use rustdoc_types::{Attribute, Crate, Id, Item, ItemEnum, StructKind, VariantKind};

use crate::Result;
use crate::rustdoc::Library;

/// Auto traits that rustdoc lists but stable Rust cannot name.
const UNSTABLE_TRAITS: [&str; 2] = ["Freeze", "UnsafeUnpin"];

/// The public API of a group of libraries.
pub struct Surface {
    /// By signature.
    pub items: BTreeMap<String, Entry>,
    /// Every public path of a type or trait.
    type_paths: BTreeSet<String>,
}

pub struct Entry {
    /// The first path in the signature. It pairs the old and new signatures of a changed item.
    pub path: String,
    pub shape: Shape,
}

/// What callers can assume about an item's members.
pub enum Shape {
    /// Nothing: members can be added freely.
    Open,
    /// A struct that can be built with a literal and matched without `..`.
    Struct(Fields),
    /// An enum that can be matched without a wildcard.
    Enum(BTreeSet<String>),
    /// An enum variant that is not `#[non_exhaustive]`.
    Variant(Fields),
    Trait {
        required: BTreeSet<String>,
        dyn_compatible: bool,
    },
}

#[derive(PartialEq)]
pub enum Fields {
    Unit,
    /// The signature lists the fields.
    Tuple,
    Named(BTreeSet<String>),
}

impl Surface {
    /// A type with several public paths is spelled with one that `release` has, so that renaming a type and
    /// re-exporting it under the old name changes no signature.
    pub fn new(libraries: &[Library], release: Option<&Surface>) -> Result<Self> {
        let mut surface = Self { items: BTreeMap::new(), type_paths: BTreeSet::new() };
        let mut spellings = BTreeMap::new();
        for (definition, paths) in libraries.iter().flat_map(public_paths) {
            let released = paths.iter().find(|path| release.is_some_and(|it| it.type_paths.contains(*path)));
            let Some(spelling) = released.or(paths.first()) else { continue };
            spellings.insert(definition, spelling.clone());
            for path in &paths {
                spellings.insert(path.clone(), spelling.clone());
                surface.type_paths.insert(path.clone());
                if path != spelling {
                    let entry = Entry { path: path.clone(), shape: Shape::Open };
                    surface.items.insert(format!("pub use {spelling} as {path}"), entry);
                }
            }
        }
        for library in libraries {
            // The crate's root module is always listed.
            if library.api.items().count() < 2 {
                return Err(format!("rustdoc found no public items in {}", library.label).into());
            }
            let by_id: BTreeMap<Id, &PublicItem> =
                library.api.items().map(|item| (item.id(), item)).collect();
            for public in library.api.items() {
                let parent = public.parent_id().and_then(|id| by_id.get(&id).copied());
                let Some(signature) = signature(&library.json, public, parent) else { continue };
                let signature = respell(&signature, &spellings);
                let shape = shape(&library.json, &library.json.index[&public.id()]);
                surface
                    .items
                    .insert(signature.clone(), Entry { path: first_path(&signature).to_owned(), shape });
            }
        }
        Ok(surface)
    }

    pub fn mentions_crate(&self, name: &str) -> bool {
        // Serde defines its traits in `serde_core`.
        let prefixes = [format!("{name}::"), format!("{name}_core::")];
        let mut words = self.items.keys().flat_map(|signature| signature.split(|c| !is_path_char(c)));
        words.any(|word| prefixes.iter().any(|prefix| word.starts_with(prefix)))
    }
}

/// The public paths of each type and trait, by the path of its definition, which other crates' signatures use.
fn public_paths(library: &Library) -> BTreeMap<String, BTreeSet<String>> {
    let mut paths = BTreeMap::<String, BTreeSet<String>>::new();
    for public in library.api.items() {
        if let ItemEnum::Struct(_) | ItemEnum::Enum(_) | ItemEnum::Trait(_) | ItemEnum::TypeAlias(_) =
            library.json.index[&public.id()].inner
            && let Some(definition) = library.json.paths.get(&public.id())
        {
            let path = first_path(&public.to_string()).to_owned();
            paths.entry(definition.path.join("::")).or_default().insert(path);
        }
    }
    paths
}

/// Returns `None` for an item that promises nothing of its own.
fn signature(json: &Crate, public: &PublicItem, parent: Option<&PublicItem>) -> Option<String> {
    // The shape covers this attribute, and removing it is compatible.
    let rendered = public.to_string().replace("#[non_exhaustive] ", "");
    let parent_item = parent.map(|parent| &json.index[&parent.id()].inner);
    match (&json.index[&public.id()].inner, parent_item) {
        (ItemEnum::Impl(block), _) => {
            let name = block.trait_.as_ref()?.path.rsplit("::").next()?;
            (!block.is_negative && !UNSTABLE_TRAITS.contains(&name)).then_some(rendered)
        }
        // The trait determines these signatures.
        (ItemEnum::Function(_), Some(ItemEnum::Impl(block))) if block.trait_.is_some() => None,
        // The bounds of an impl block apply to its members.
        (_, Some(ItemEnum::Impl(block))) if block.trait_.is_some() || !block.generics.params.is_empty() => {
            Some(format!("{rendered} in {}", parent?))
        }
        (ItemEnum::Use(import), _) => {
            let target = import.id.and_then(|id| json.paths.get(&id));
            Some(format!("{rendered} = {}", target.map_or(import.source.clone(), |it| it.path.join("::"))))
        }
        // Callers cannot tell a tuple struct without public fields from any other opaque struct.
        (ItemEnum::Struct(_), _) => Some(match rendered.rsplit_once('(') {
            Some((head, fields)) if fields.chars().all(|c| "_, )".contains(c)) => head.to_owned(),
            _ => rendered,
        }),
        _ => Some(rendered),
    }
}

fn shape(json: &Crate, item: &Item) -> Shape {
    if item.attrs.contains(&Attribute::NonExhaustive) {
        return Shape::Open;
    }
    let names = |ids: &[Id]| -> BTreeSet<String> {
        ids.iter().filter_map(|id| json.index[id].name.clone()).collect()
    };
    match &item.inner {
        ItemEnum::Struct(it) => match &it.kind {
            StructKind::Unit => Shape::Struct(Fields::Unit),
            StructKind::Tuple(fields) if !fields.contains(&None) => Shape::Struct(Fields::Tuple),
            StructKind::Plain { fields, has_stripped_fields: false } => {
                Shape::Struct(Fields::Named(names(fields)))
            }
            _ => Shape::Open,
        },
        ItemEnum::Enum(it) => Shape::Enum(names(&it.variants)),
        ItemEnum::Variant(it) => Shape::Variant(match &it.kind {
            VariantKind::Plain => Fields::Unit,
            VariantKind::Tuple(_) => Fields::Tuple,
            VariantKind::Struct { fields, .. } => Fields::Named(names(fields)),
        }),
        ItemEnum::Trait(it) => {
            let is_required = |id: &Id| match &json.index[id].inner {
                ItemEnum::Function(function) => !function.has_body,
                ItemEnum::AssocConst { value, .. } => value.is_none(),
                _ => true,
            };
            let required: Vec<Id> = it.items.iter().copied().filter(is_required).collect();
            Shape::Trait { required: names(&required), dyn_compatible: it.is_dyn_compatible }
        }
        _ => Shape::Open,
    }
}

/// Replaces each path, or its longest known prefix, with the chosen spelling.
fn respell(signature: &str, spellings: &BTreeMap<String, String>) -> String {
    let mut result = String::new();
    for part in signature.split_inclusive(|c| !is_path_char(c)) {
        let word = part.trim_end_matches(|c| !is_path_char(c)).trim_end_matches(':');
        let mut ends = std::iter::once(word.len()).chain(word.rmatch_indices("::").map(|(at, _)| at));
        match ends.find_map(|end| Some((spellings.get(&word[..end])?, end))) {
            Some((spelling, end)) => result.extend([spelling, &part[end..]]),
            None => result.push_str(part),
        }
    }
    result
}

fn first_path(signature: &str) -> &str {
    let path = signature.split(|c| !is_path_char(c)).find(|word| word.contains("::"));
    path.unwrap_or(signature).trim_end_matches(':')
}

fn is_path_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_' || c == ':'
}
