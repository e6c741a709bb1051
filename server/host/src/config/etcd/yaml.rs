//! Parses YAML as etcd's library does, which follows YAML 1.1 where yaml-rust2 follows 1.2.
//!
//! Keys and merge keys (`<<`) apply in the order in which they are written, and a later value replaces an earlier one
//! whole. So a merge key overrides the keys above it, contrary to the specification.

use std::collections::BTreeMap;

use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::TScalarStyle;

const MAX_DEPTH: usize = 64;
/// The limit on the values and bytes of text in a file, with its aliases expanded.
const MAX_SIZE: usize = 1_000_000;

pub type Mapping = BTreeMap<String, Value>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    Null,
    /// Any other scalar, as written.
    Text(String),
    List(Vec<Value>),
    Mapping(Mapping),
}

impl Value {
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Null => true,
            Self::Text(text) => text.is_empty(),
            Self::List(items) => items.is_empty(),
            Self::Mapping(entries) => entries.is_empty(),
        }
    }
}

/// Returns the first document, and warnings about what it leaves out.
pub fn parse(text: &str) -> Result<(Mapping, Vec<String>), String> {
    // yaml-rust2 would take it for the end of the file.
    if text.contains('\0') {
        return Err("it has a NUL character".to_owned());
    }

    // In YAML 1.1, these end a line, and with it a comment.
    let text = text.replace(['\u{85}', '\u{2028}', '\u{2029}'], "\n");
    let parser = Parser::new_from_str(&text);
    let mut loader = Loader { parser, anchors: BTreeMap::new(), size: 0, line: 1, warnings: Vec::new() };
    let mut documents = Vec::new();

    loop {
        match loader.event()? {
            Event::StreamEnd => break,
            Event::StreamStart | Event::DocumentStart | Event::DocumentEnd => {}
            event => documents.push(loader.value(event, 0)?),
        }
    }

    let has_more = documents.iter().skip(1).any(|document| !document.is_empty());
    if has_more {
        loader.warnings.push("as in etcd, only the first YAML document is read".to_owned());
    }
    match documents.into_iter().next().unwrap_or(Value::Null) {
        Value::Mapping(entries) => Ok((entries, loader.warnings)),
        Value::Null if has_more => Err("etcd reads only the first YAML document, which is empty".to_owned()),
        Value::Null => {
            Ok((Mapping::new(), vec!["the configuration file is empty, so etcd's defaults apply".to_owned()]))
        }
        _ => Err("expected YAML lines such as `data-dir: /var/lib/etcd`".to_owned()),
    }
}

struct Loader<'a> {
    parser: Parser<std::str::Chars<'a>>,
    /// Each anchor's value and size.
    anchors: BTreeMap<usize, (Value, usize)>,
    size: usize,
    line: usize,
    warnings: Vec<String>,
}

impl Loader<'_> {
    fn event(&mut self) -> Result<Event, String> {
        let (event, position) = self.parser.next_token().map_err(|error| error.to_string())?;
        self.line = position.line();
        Ok(event)
    }

    fn at_line(&self, message: &str) -> String {
        format!("{message} line={}", self.line)
    }

    fn value(&mut self, first: Event, depth: usize) -> Result<Value, String> {
        let size_before = self.size;
        self.size += 1;
        if depth > MAX_DEPTH || self.size > MAX_SIZE {
            return Err(self.at_line("it is too large or nested too deeply"));
        }

        let (value, anchor) = match first {
            Event::Scalar(text, style, anchor, tag) => {
                self.size += text.len();
                let may_be_null = match tag.as_ref().map(tag_name).as_deref() {
                    Some("!!binary") => return Err(self.at_line("!!binary is not supported: write the text")),
                    Some(tag) => tag == "!!null",
                    None => style == TScalarStyle::Plain,
                };
                let is_null = may_be_null && matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL");
                (if is_null { Value::Null } else { Value::Text(text) }, anchor)
            }
            Event::SequenceStart(anchor, _) => {
                let mut items = Vec::new();
                loop {
                    match self.event()? {
                        Event::SequenceEnd => break (Value::List(items), anchor),
                        event => items.push(self.value(event, depth + 1)?),
                    }
                }
            }
            Event::MappingStart(anchor, _) => (Value::Mapping(self.mapping(depth + 1)?), anchor),
            Event::Alias(anchor) => {
                let found = self.anchors.get(&anchor).cloned();
                let (value, size) = found.ok_or_else(|| self.at_line("an anchor contains itself"))?;
                self.size += size;
                (value, 0)
            }
            _ => return Err(self.at_line("expected a value")),
        };

        if anchor != 0 {
            self.anchors.insert(anchor, (value.clone(), self.size - size_before));
        }
        Ok(value)
    }

    fn mapping(&mut self, depth: usize) -> Result<Mapping, String> {
        let mut entries = Mapping::new();
        let mut written = Mapping::new();
        loop {
            let event = self.event()?;
            if event == Event::MappingEnd {
                break;
            }

            let is_merge = is_merge_key(&event);
            let key = match self.value(event, depth)? {
                // Between braces, YAML 1.1 drops the question mark.
                Value::Text(key) if !key.starts_with('?') => key,
                _ => return Err(self.at_line("a key must be a name")),
            };
            let value = self.event().and_then(|event| self.value(event, depth))?;

            if !is_merge {
                written.entry(key.clone()).or_insert_with(|| value.clone());
                entries.insert(key, value);
                continue;
            }

            // In a list, the first mapping has precedence.
            let sources = if let Value::List(sources) = value { sources } else { vec![value] };
            for source in sources.into_iter().rev() {
                let Value::Mapping(source) = source else {
                    return Err(self.at_line("<< takes a mapping or a list of mappings"));
                };
                entries.extend(source);
            }
        }

        for (key, _) in written.iter().filter(|(key, value)| entries[*key] != **value) {
            self.warnings.push(format!("as in etcd, a later value replaces the first one whole key={key:?}"));
        }
        Ok(entries)
    }
}

fn is_merge_key(event: &Event) -> bool {
    let Event::Scalar(text, style, _, tag) = event else { return false };
    let is_merge_tag = |tag| matches!(tag_name(tag).as_str(), "!" | "!!merge");
    text == "<<" && tag.as_ref().map_or(*style == TScalarStyle::Plain, is_merge_tag)
}

fn tag_name(tag: &Tag) -> String {
    format!("{}{}", tag.handle, tag.suffix).replace("tag:yaml.org,2002:", "!!")
}
