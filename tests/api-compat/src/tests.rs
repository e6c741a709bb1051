//! Runs rustdoc on small libraries before and after a change, and checks what is reported.
//!
//! Each case is a module of one fixture crate, so that a table of cases costs two rustdoc runs.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::rustdoc::{self, Library, Source};
use crate::surface::Surface;
use crate::{compare, dependencies};

/// The source before, the source after, and part of the expected message.
#[rustfmt::skip]
const BREAKS: &[(&str, &str, &str)] = &[
    ("pub fn f() {}", "", "f` was removed"),
    ("pub fn f() {}", "pub fn g() {}", "f` was removed"),
    ("#[doc(hidden)] pub fn f() {}", "", "f` was removed"),
    ("pub struct S; #[doc(hidden)] impl S { pub fn f() {} }", "pub struct S;", "f` was removed"),
    ("pub struct A; mod m { pub use super::A as B; } #[doc(hidden)] pub use m::*;", "pub struct A;", "B` was removed"),
    ("#[doc(hidden)] pub struct S { pub a: u8 }", "#[doc(hidden)] pub struct S { pub a: u8, pub b: u8 }", "patterns: b"),
    ("mod m { pub struct S; } pub use m::S;", "mod m { pub struct S; }", "S` was removed"),
    ("pub struct A; pub use A as B;", "pub struct A;", "B` was removed"),
    ("pub struct A; pub use A as B;", "pub struct A; pub struct B(u8);", "B` changed its signature"),
    ("pub use std::time::Duration;", "", "Duration` was removed"),
    ("pub use std::time::Duration as T;", "pub use std::time::Instant as T;", "T` changed its signature"),
    ("pub struct S; impl S { pub fn f() {} }", "pub struct S;", "f` was removed"),
    ("pub struct S { pub a: u8 }", "pub struct S { a: u8 }", "a` was removed"),
    ("pub enum E { A, B }", "pub enum E { A }", "B` was removed"),

    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "literals and patterns: b"),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }", "gained a private field"),
    ("pub struct S(pub u8);", "pub struct S(pub u8, pub u8);", "S` changed its signature"),
    ("pub struct S;", "pub struct S {}", "S` changed between unit"),
    ("pub enum E { A }", "pub enum E { A, B }", "exhaustive matches: B"),
    ("pub enum E { A }", "pub enum E { A, #[doc(hidden)] B }", "exhaustive matches: B"),
    ("pub enum E { A { a: u8 } }", "pub enum E { A { a: u8, b: u8 } }", "literals and patterns: b"),
    ("pub enum E { A(u8) }", "pub enum E { A(u8, u8) }", "A` changed its signature"),
    ("pub enum E { A }", "pub enum E { A { a: u8 } }", "A` changed between unit"),
    ("#[non_exhaustive] pub enum E { A { a: u8 } }", "#[non_exhaustive] pub enum E { A { a: u8, b: u8 } }", "patterns: b"),
    ("pub struct S { pub a: u8 }", "#[non_exhaustive] pub struct S { pub a: u8 }", "S` became #[non_exhaustive]"),
    ("pub enum E { A }", "#[non_exhaustive] pub enum E { A }", "E` became #[non_exhaustive]"),
    ("pub enum E { A }", "pub enum E { #[non_exhaustive] A }", "A` became #[non_exhaustive]"),

    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u16 }", "a` changed its signature"),
    ("pub fn f(_: u8) {}", "pub fn f(_: u16) {}", "f` changed its signature"),
    ("pub fn f() -> Option<u8> { None }", "pub fn f() -> Option<u16> { None }", "f` changed its signature"),
    ("type T = u8; pub fn f(_: T) {}", "type T = u16; pub fn f(_: T) {}", "f` changed its signature"),
    ("pub fn f() {}", "pub async fn f() {}", "f` changed its signature"),
    ("pub const fn f() {}", "pub fn f() {}", "f` changed its signature"),
    ("pub fn f<T>(_: T) {}", "pub fn f<T: Send>(_: T) {}", "f` changed its signature"),
    ("pub const C: u8 = 1;", "pub const C: u16 = 1;", "C` changed its signature"),
    ("pub struct S<T>(T); impl<T> S<T> { pub fn f() {} }", "pub struct S<T>(T); impl<T: Send> S<T> { pub fn f() {} }", "changed its signature"),
    ("pub struct S; impl Iterator for S { type Item = u8; fn next(&mut self) -> Option<u8> { None } }",
     "pub struct S; impl Iterator for S { type Item = i8; fn next(&mut self) -> Option<i8> { None } }", "Item` changed its signature"),

    ("#[derive(Clone, Copy)] pub struct S;", "#[derive(Clone)] pub struct S;", "was: impl core::marker::Copy"),
    ("pub struct S(u8);", "pub struct S(std::rc::Rc<u8>);", "was: impl core::marker::Send"),
    ("pub struct S(u8);", "pub struct S(std::cell::Cell<u8>);", "was: impl core::marker::Sync"),
    ("pub struct S; impl From<S> for u8 { fn from(_: S) -> u8 { 0 } }", "pub struct S;", "was: impl core::convert::From"),
    ("pub trait T {} impl<A: Copy> T for A {}", "pub trait T {}", "implementation is missing"),
    ("pub trait T {}", "pub trait T { fn f(&self); }", "breaks implementations: f"),
    ("pub trait T {}", "pub trait T { type A; }", "breaks implementations: A"),
    ("pub trait T { fn f(&self) {} }", "pub trait T { fn f(&self); }", "breaks implementations: f"),
    ("pub trait T {}", "pub trait T: Send {}", "T` changed its signature"),
    ("pub trait T {}", "pub trait T { fn f<A>(&self) {} }", "no longer be used as `dyn`"),

    ("", "pub struct S { pub a: u8 }", "S` is new and not extensible"),
    ("", "pub struct S(pub u8);", "S` is new and not extensible"),
    ("", "pub struct S;", "S` is new and not extensible"),
    ("", "pub enum E { A }", "E` is new and not extensible"),
    ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B { b: u8 } }", "B` is new and not extensible"),
];

#[rustfmt::skip]
const COMPATIBLE: &[(&str, &str)] = &[
    ("pub struct S { pub a: u8 }", "#[doc(hidden)] mod m { mod n { pub struct S { pub a: u8 } } #[doc(hidden)] pub use n::S; } #[doc(hidden)] pub use m::*;"),
    ("", "pub fn f() {} pub const C: u8 = 1; pub trait T { fn f(); } pub mod m {}"),
    ("", "#[non_exhaustive] pub struct S { pub a: u8 } pub struct P { pub a: u8, b: u8 } pub struct N(u8);"),
    ("", "#[non_exhaustive] pub enum E { A, B(u8), #[non_exhaustive] C { c: u8 } }"),
    ("pub struct S;", "#[derive(Clone)] pub struct S; impl S { pub fn f() {} }"),
    ("#[non_exhaustive] pub struct S { pub a: u8 }", "#[non_exhaustive] pub struct S { pub a: u8, pub b: u8 }"),
    ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: u8, c: u16, pub d: u8 }"),
    ("pub struct S(u8);", "pub struct S { a: u8, b: u8 }"),
    ("pub struct S { pub a: u8, pub b: u8 }", "pub struct S { pub b: u8, pub a: u8 }"),
    ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
    ("pub enum E { #[non_exhaustive] A { a: u8 } }", "pub enum E { #[non_exhaustive] A { a: u8, b: u8 } }"),
    ("#[non_exhaustive] pub enum E { A }", "pub enum E { A }"),
    ("pub trait T { fn f(&self); }", "pub trait T { fn f(&self) {} fn g(&self) {} }"),
    ("pub fn f(a: u8) {}", "pub const fn f(b: u8) {}"),
    ("pub struct S(std::rc::Rc<u8>);", "pub struct S(u8);"),
    ("pub struct S(u8);", "pub struct S(std::sync::Mutex<u8>);"),
    ("mod a { pub struct S; } pub use a::S; pub fn f(_: S) {}", "mod b { pub struct S; } pub use b::S; pub fn f(_: S) {}"),
    ("pub enum Old { A { a: u8 } } impl Old { pub fn f(_: Old) {} }",
     "pub enum New { A { a: u8 } } impl New { pub fn f(_: New) {} } pub use New as Old;"),
];

/// Documents crates given as name and source. Each can use those before it.
fn document(crates: &[(&str, &str)], feature: Option<&str>) -> Vec<Library> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let directory = format!("api-compat-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
    let output = &std::env::temp_dir().join(directory);
    std::fs::create_dir_all(output).unwrap();
    let mut externs = BTreeMap::new();
    let mut libraries = Vec::new();
    for &(name, text) in crates {
        let root = &output.join(format!("{name}.rs"));
        std::fs::write(root, text).unwrap();
        let source =
            Source { name, root, edition: "2024", feature, externs: &externs, search_path: &[], output };
        libraries.push(source.document().unwrap_or_else(|error| panic!("{error}")));
        if libraries.len() < crates.len() {
            externs.insert(name.to_owned(), source.compile().unwrap_or_else(|error| panic!("{error}")));
        }
    }
    std::fs::remove_dir_all(output).unwrap();
    libraries
}

fn findings(before: &[(&str, &str)], after: &[(&str, &str)], feature: Option<&str>) -> Vec<String> {
    let released = Surface::new(&document(before, feature), None).unwrap();
    compare::findings(&released, &Surface::new(&document(after, feature), Some(&released)).unwrap())
}

fn findings_of_cases<'a>(cases: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<String> {
    let mut before = String::new();
    let mut after = String::new();
    for (index, (old, new)) in cases.enumerate() {
        writeln!(before, "pub mod case{index} {{ {old} }}").unwrap();
        writeln!(after, "pub mod case{index} {{ {new} }}").unwrap();
    }
    findings(&[("fixture", &before)], &[("fixture", &after)], None)
}

#[test]
fn every_break_is_reported_with_a_fix() {
    let found = findings_of_cases(BREAKS.iter().map(|(before, after, _)| (*before, *after)));
    assert!(found.iter().all(|finding| finding.contains("\n  fix: ")));
    let mut missed = String::new();
    for (index, case) in BREAKS.iter().enumerate() {
        let of_case: Vec<_> = found.iter().filter(|it| it.contains(&format!("::case{index}::"))).collect();
        if !of_case.iter().any(|finding| finding.contains(case.2)) {
            writeln!(missed, "{case:?} gave {of_case:#?}").unwrap();
        }
    }
    assert!(missed.is_empty(), "{missed}");
}

#[test]
fn compatible_changes_pass() {
    let found = findings_of_cases(COMPATIBLE.iter().copied());
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn a_type_of_another_checked_crate_is_known_by_its_public_path() {
    let client = ("client", "pub use api; pub use api::S; pub fn f(_: api::S) {}");
    let before = [("api", "mod a { pub struct S; } pub use a::S;"), client];
    let moved = ("api", "mod b { pub struct New; } pub use b::{New, New as S};");
    assert_eq!(findings(&before, &[moved, client], None), [""; 0]);

    let found = findings(&before, &[moved, ("client", "pub use api::S; pub fn f(_: api::S) {}")], None);
    assert!(matches!(&found[..], [it] if it.contains("`client::api` was removed")), "{found:?}");
}

#[test]
fn a_break_shows_only_with_the_features_that_it_affects() {
    let gated = [("api", r#"pub fn f() {} #[cfg(feature = "schema")] pub fn g() {}"#)];
    assert_eq!(findings(&gated, &[("api", "pub fn f() {}")], None).len(), 0);
    assert_eq!(findings(&gated, &[("api", "pub fn f() {}")], Some("schema")).len(), 1);
    assert_eq!(findings(&[("api", "pub fn f() {} pub fn g() {}")], &gated, None).len(), 1);
}

#[test]
fn only_a_major_upgrade_of_a_public_dependency_is_reported() {
    let crates = [("bytes", "pub struct Bytes;"), ("api", "pub fn f(_: bytes::Bytes) {}")];
    let released = Surface::new(&document(&crates, None)[1..], None).unwrap();
    let count = |name: &str, old: &str, new: &str| {
        let lock = format!("[[package]]\nname = \"{name}\"\nversion = \"{old}\"\n");
        dependencies::incompatible(&released, &BTreeMap::from([(name.to_owned(), new.to_owned())]), &lock)
            .len()
    };
    assert_eq!((count("bytes", "1.2.0", "1.9.0"), count("bytes", "1.2.0", "2.0.0")), (0, 1));
    assert_eq!((count("bytes", "0.2.0", "0.2.5"), count("bytes", "0.2.0", "0.3.0")), (0, 1));
    assert_eq!(count("rand", "0.9.0", "0.10.0"), 0);
}

#[test]
fn unusable_input_is_an_error() {
    let error = rustdoc::parse(r#"{"format_version":9999}"#).unwrap_err().to_string();
    assert!(error.contains("format 9999"), "{error}");
    assert!(error.contains("Use Rust 1."), "{error}");
    assert!(Surface::new(&document(&[("empty", "")], None), None).is_err());
}
