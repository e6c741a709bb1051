//! Reads the file of `apply`. Each table becomes the JSON that the API takes, and keeps its line numbers for errors.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

use coracle_client::api::text;
use coracle_server::effective;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use toml::Spanned;
use toml::de::{DeString, DeTable, DeValue};

use crate::support::exit::Failure;
use crate::support::input;
use crate::support::output::json_name;

/// The sections in the order in which they are applied. Roles, users and tokens are last, because they may change
/// the command's own access.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Section {
    Queues,
    Topics,
    Subscriptions,
    Schedules,
    Services,
    Versioning,
    Roles,
    Users,
    Tokens,
}

impl Section {
    pub fn is_access(self) -> bool {
        matches!(self, Self::Roles | Self::Users | Self::Tokens)
    }
}

/// One declared object.
#[derive(Clone)]
pub struct Entry {
    pub section: Section,
    /// The normalized name, or the prefix.
    pub name: String,
    /// The topic or pattern of a subscription.
    pub topic: Option<String>,
    pub fields: Map<String, Value>,
    file: PathBuf,
    line: usize,
    /// The line of each field and list item, by a path such as `retry.min` or `allow[2]`.
    lines: Vec<(String, usize)>,
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&json_name(self.section))?;
        for name in self.topic.iter().chain([&self.name]) {
            let is_bare =
                !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || "-_".contains(it));
            if is_bare { write!(f, ".{name}")? } else { write!(f, ".{name:?}")? }
        }
        Ok(())
    }
}

impl Entry {
    /// Puts the file, the line and the object before a message. The line is that of the field that starts the message.
    pub fn locate(&self, message: &str) -> String {
        let field = message.split_once(": ").map_or("", |(field, _)| field);
        let exact = self.lines.iter().find(|(path, _)| path == field);
        let nested = || self.lines.iter().find(|(path, _)| path.ends_with(&format!(".{field}")));
        let line = exact.or_else(nested).map_or(self.line, |(_, line)| *line);
        format!("{}:{line}: {self}: {message}", self.file.display())
    }

    pub fn parse<T: DeserializeOwned + Serialize>(&self) -> Result<T, Failure> {
        let parsed =
            serde_path_to_error::deserialize(Value::Object(self.fields.clone())).map_err(|error| {
                let field = error.path().to_string();
                let is_table = self.fields.get(&field).is_some_and(Value::is_object);
                let has_bare_dots = is_table && error.inner().to_string().starts_with("unknown field");
                Failure::Usage(if has_bare_dots && self.topic.is_some() {
                    format!("{error}; a name with dots needs quotes, as in [subscriptions.\"orders.paid\".billing]")
                } else if has_bare_dots {
                    let section = json_name(self.section);
                    let name = &self.name;
                    format!("{error}; a name with dots needs quotes, as in [{section}.\"{name}.{field}\"]")
                } else {
                    error.to_string()
                })
            })?;

        // Serde also fills a struct from a list, by position.
        let understood = serde_json::to_value(&parsed)?;
        match self.fields.iter().find(|(name, given)| given.is_array() && understood[name].is_object()) {
            Some((name, _)) => Err(Failure::Usage(format!("{name}: expected a table, not a list"))),
            None => Ok(parsed),
        }
    }

    /// Like [`Self::parse`], where `file_field` names a file instead of the API's field `secret`. Returns its path too.
    pub fn parse_with_file<T: DeserializeOwned + Serialize>(
        &self,
        secret: &str,
        file_field: &str,
    ) -> Result<(T, Option<PathBuf>), Failure> {
        if self.fields.contains_key(secret) {
            return Err(Failure::Usage(format!("{secret}: this file takes no secrets; use {file_field}")));
        }

        let wrong = |why: &dyn fmt::Display| Failure::Usage(format!("{file_field}: {why}"));
        let mut rest = self.clone();
        let path = match rest.fields.remove(file_field) {
            Some(Value::String(path)) if path != input::STDIO_NAME => {
                input::reject_token_as_path(path.as_ref()).map_err(|why| wrong(&why))?;
                Some(
                    self.file
                        .with_file_name("")
                        .join(coracle_server::config::path(path.into()).map_err(|why| wrong(&why))?),
                )
            }
            Some(_) => return Err(wrong(&"expected the path of a file")),
            None => None,
        };

        let renamed =
            |error: Failure| error.to_string().replace(&format!("`{secret}`"), &format!("`{file_field}`"));
        Ok((rest.parse().map_err(|error| Failure::Usage(renamed(error)))?, path))
    }
}

pub fn declared<'a>(entries: &'a [Entry], section: Section, name: &str) -> Option<&'a Entry> {
    entries.iter().find(|it| it.section == section && it.name == name)
}

/// Returns the entries in the order in which they are applied.
pub fn read(file: &Path) -> Result<Vec<Entry>, Failure> {
    let wrong = |why: &dyn fmt::Display| Failure::Usage(format!("{}: {why}", file.display()));
    let text = text::decode(&input::read(file)?)
        .map_err(|why| wrong(&why))?
        .replace("\r\n", "\n")
        .replace('\r', "\n");
    let source = Source { file, line_ends: text.match_indices('\n').map(|(at, _)| at).collect() };
    let root = source.parse(&text)?;

    let mut entries: Vec<Entry> = Vec::new();
    for (key, objects) in root.get_ref() {
        let section = Section::deserialize(Value::from(&**key.get_ref())).map_err(|error| {
            source.error(&key.span(), &error.to_string().replace("unknown variant", "unknown section"))
        })?;

        for (given, table) in source.objects(section, key, objects)? {
            if section != Section::Subscriptions {
                source.add_entry(&mut entries, section, None, given, table)?;
                continue;
            }

            let subscriptions = source.objects(section, given, table)?;
            if subscriptions.is_empty() {
                return Err(source.no_table(section, &given.span()));
            }
            for (name, table) in subscriptions {
                source.add_entry(&mut entries, section, Some(given.get_ref()), name, table)?;
            }
        }
    }

    entries.sort_by_key(|it| (it.section, it.line));
    Ok(entries)
}

/// Returns an object's topic and name as the server stores them.
fn normalize(section: Section, topic: Option<&str>, name: &str) -> Result<(Option<String>, String), String> {
    if let Some(topic) = topic {
        return effective::subscription_name(topic, name).map(|(topic, name)| (Some(topic), name));
    }
    let name = match section {
        Section::Roles | Section::Users | Section::Tokens => effective::auth_name(name)?,
        Section::Versioning => name.to_owned(),
        _ => effective::object_name(&json_name(section), name)?,
    };
    Ok((None, name))
}

struct Source<'a> {
    file: &'a Path,
    line_ends: Vec<usize>,
}

impl Source<'_> {
    fn line(&self, span: &Range<usize>) -> usize {
        self.line_ends.partition_point(|end| *end < span.start) + 1
    }

    fn error(&self, span: &Range<usize>, message: &str) -> Failure {
        Failure::Usage(format!("{}:{}: {message}", self.file.display(), self.line(span)))
    }

    fn no_table(&self, section: Section, span: &Range<usize>) -> Failure {
        let topic = if section == Section::Subscriptions { ".TOPIC" } else { "" };
        self.error(
            span,
            &format!("expected a table for each object, as in [{}{topic}.NAME]", json_name(section)),
        )
    }

    /// Returns the table below `key`, which has an item for each object.
    fn objects<'v, 't>(
        &self,
        section: Section,
        key: &Spanned<DeString<'_>>,
        value: &'v Spanned<DeValue<'t>>,
    ) -> Result<&'v DeTable<'t>, Failure> {
        value.get_ref().as_table().ok_or_else(|| self.no_table(section, &key.span()))
    }

    /// Adds the object that `table` declares. Only a subscription has a `topic`.
    fn add_entry(
        &self,
        entries: &mut Vec<Entry>,
        section: Section,
        topic: Option<&str>,
        given: &Spanned<DeString<'_>>,
        table: &Spanned<DeValue<'_>>,
    ) -> Result<(), Failure> {
        let span = given.span();
        let (topic, name) =
            normalize(section, topic, given.get_ref()).map_err(|why| self.error(&span, &why))?;
        if let Some(other) =
            entries.iter().find(|it| it.section == section && it.topic == topic && it.name == name)
        {
            return Err(self.error(&span, &format!("{other} is also declared in line {}", other.line)));
        }

        let mut lines = Vec::new();
        let Value::Object(fields) = self.to_json("", table, &mut lines)? else {
            return Err(self.no_table(section, &span));
        };
        entries.push(Entry {
            section,
            name,
            topic,
            fields,
            file: self.file.to_owned(),
            line: self.line(&span),
            lines,
        });
        Ok(())
    }

    fn parse<'t>(&self, text: &'t str) -> Result<Spanned<DeTable<'t>>, Failure> {
        // The parser's own message quotes the line, which may have a secret.
        DeTable::parse(text).map_err(|error| {
            let span = error.span().unwrap_or_default();
            let line = text.lines().nth(self.line(&span) - 1).unwrap_or_default();
            let is_pasted = line
                .contains(|it: char| "“”‘’\u{200b}".contains(it) || (it.is_whitespace() && !it.is_ascii()));
            let hint = if is_pasted { "; the line has a non-ASCII space or typographic quotes" } else { "" };
            self.error(&span, &format!("invalid TOML: {}{hint}", error.message()))
        })
    }

    fn to_json(
        &self,
        path: &str,
        value: &Spanned<DeValue<'_>>,
        lines: &mut Vec<(String, usize)>,
    ) -> Result<Value, Failure> {
        let out_of_range = || self.error(&value.span(), "the number is out of range");
        let mut child = |path: String, span, value| {
            lines.push((path.clone(), self.line(&span)));
            self.to_json(&path, value, lines)
        };

        match value.get_ref() {
            DeValue::String(text) => Ok(Value::from(&**text)),
            DeValue::Boolean(flag) => Ok(Value::from(*flag)),
            DeValue::Datetime(time) => Ok(Value::from(time.to_string())),
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map(Value::from)
                .map_err(|_| out_of_range()),
            DeValue::Float(number) => {
                let number = number.as_str().parse().ok().and_then(serde_json::Number::from_f64);
                number.map(Value::from).ok_or_else(out_of_range)
            }
            DeValue::Array(items) => items
                .iter()
                .enumerate()
                .map(|(at, item)| child(format!("{path}[{at}]"), item.span(), item))
                .collect(),
            DeValue::Table(table) => {
                let dot = if path.is_empty() { "" } else { "." };
                let mut fields = Map::new();
                for (key, value) in table {
                    let name = key.get_ref();
                    fields.insert(name.to_string(), child(format!("{path}{dot}{name}"), key.span(), value)?);
                }
                Ok(fields.into())
            }
        }
    }
}
