//! Prints results in the format that `--output` selects: `json`, `ndjson`, `table` or `raw`.

use std::fmt::Write as _;
use std::io::{self, IsTerminal, Write};

use coracle_client::WatchUpdate;
use serde::Serialize;

use crate::support::exit::Failure;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum OutputFormat {
    /// One JSON document
    Json,
    /// Human-readable columns
    Table,
    /// Only the main value of each item, one per line
    Raw,
    /// One JSON document per line
    Ndjson,
}

/// Prints to standard output in the requested format.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    requested: Option<OutputFormat>,
}

impl Output {
    pub fn new(requested: Option<OutputFormat>) -> Self {
        Self { requested }
    }

    /// The requested format. The default is a table on a terminal, and JSON otherwise.
    pub fn format(self) -> OutputFormat {
        self.requested.unwrap_or(if io::stdout().is_terminal() {
            OutputFormat::Table
        } else {
            OutputFormat::Json
        })
    }

    /// The requested format, or `default` if none was requested.
    pub fn format_or(self, default: OutputFormat) -> OutputFormat {
        self.requested.unwrap_or(default)
    }

    /// Prints one item, as JSON or as named fields. The raw format prints only the first field's value, so put the most
    /// important field first.
    pub fn item(self, item: &impl Serialize, fields: &[(&str, String)]) -> Result<(), Failure> {
        self.write_item(&mut io::stdout().lock(), item, fields)
    }

    fn write_item(
        self,
        out: &mut impl Write,
        item: &impl Serialize,
        fields: &[(&str, String)],
    ) -> Result<(), Failure> {
        match self.format() {
            OutputFormat::Json => {
                serde_json::to_writer_pretty(&mut *out, item)?;
                writeln!(out)?;
            }
            OutputFormat::Ndjson => line(out, item)?,
            OutputFormat::Raw => writeln!(out, "{}", fields.first().map_or("", |(_, value)| value))?,
            OutputFormat::Table => {
                let width = fields.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
                for (name, value) in fields {
                    writeln!(out, "{name:width$}  {value}")?;
                }
            }
        }
        Ok(())
    }

    /// Prints a list, as JSON or as rows. The raw format prints only the first column.
    pub fn list<T: Serialize>(
        self,
        items: &[T],
        header: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), Failure> {
        self.write_list(&mut io::BufWriter::new(io::stdout().lock()), items, header, row)
    }

    fn write_list<T: Serialize>(
        self,
        out: &mut impl Write,
        items: &[T],
        header: &[&str],
        row: impl Fn(&T) -> Vec<String>,
    ) -> Result<(), Failure> {
        match self.format() {
            OutputFormat::Json => {
                serde_json::to_writer_pretty(&mut *out, items)?;
                writeln!(out)?;
            }
            OutputFormat::Ndjson => {
                for item in items {
                    line(out, item)?;
                }
            }
            OutputFormat::Raw => {
                for item in items {
                    writeln!(out, "{}", row(item).first().map_or("", String::as_str))?;
                }
            }
            OutputFormat::Table => {
                let head = header.iter().map(ToString::to_string).collect();
                let rows: Vec<Vec<String>> = std::iter::once(head).chain(items.iter().map(row)).collect();
                table(out, &rows)?;
            }
        }

        out.flush()?;
        Ok(())
    }
}

/// Prints a value's bytes unchanged. On a terminal, it adds a missing final newline so that the prompt starts a line.
pub fn value(bytes: &[u8]) -> Result<(), Failure> {
    write_value(bytes, io::stdout().is_terminal())
}

/// Prints the bodies of received messages. If `max` is above 1, each ends with a newline, even if only one arrived.
pub fn messages<'a>(bodies: impl Iterator<Item = &'a [u8]>, max: u32) -> Result<(), Failure> {
    let mut has_lines = false;
    for body in bodies {
        write_value(body, max > 1 || io::stdout().is_terminal())?;
        has_lines |= has_several_lines(body);
    }
    if max > 1 && has_lines {
        report!("coracle: a message contains newlines; use -o ndjson or --max 1 to tell messages apart");
    }
    Ok(())
}

/// Prints the values of a batch or broadcast, each ending with a newline.
pub fn items<'a>(values: impl Iterator<Item = &'a [u8]>) -> Result<(), Failure> {
    let mut has_lines = false;
    for value in values {
        write_value(value, true)?;
        has_lines |= has_several_lines(value);
    }
    if has_lines {
        report!("coracle: an item contains newlines; use -o json or `queue work` to tell items apart");
    }
    Ok(())
}

fn has_several_lines(value: &[u8]) -> bool {
    value.strip_suffix(b"\n").unwrap_or(value).contains(&b'\n')
}

fn write_value(bytes: &[u8], as_line: bool) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(bytes)?;
    if as_line && !bytes.ends_with(b"\n") {
        writeln!(out)?;
    }
    Ok(out.flush()?)
}

/// Returns the name that an enum's value has in JSON, such as `max_in_flight`.
pub fn json_name(value: impl Serialize) -> String {
    serde_json::to_value(value).ok().and_then(|name| name.as_str().map(str::to_owned)).unwrap_or_default()
}

/// Writes one JSON document on one line, and flushes.
pub fn line(out: &mut impl Write, item: &impl Serialize) -> Result<(), Failure> {
    serde_json::to_writer(&mut *out, item)?;
    writeln!(out)?;
    out.flush()?;
    Ok(())
}

fn table(out: &mut impl Write, rows: &[Vec<String>]) -> io::Result<()> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width =
        |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|c| c.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    for row in rows {
        let mut text = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            // A format string cannot pad to more than 65,535 characters.
            let padding = " ".repeat(width - cell.chars().count());
            let _ = write!(text, "{cell}{padding}  ");
        }
        writeln!(out, "{}", text.trim_end())?;
    }
    Ok(())
}

/// Reports gaps, lag and reconnections on standard error, since the data on standard output does not show them.
pub fn report_stream_status<I>(update: &WatchUpdate<I>) {
    match update {
        WatchUpdate::Gap { from, to, .. } => {
            report!(
                "coracle: changes after revision {from} up to {to} were compacted; continuing with the current state"
            );
        }
        WatchUpdate::Lagged { .. } => {
            report!("coracle: this client is reading the stream too slowly; resuming");
        }
        WatchUpdate::Bye { .. } => report!("coracle: the node closed the stream; resuming on another node"),
        WatchUpdate::Reconnecting { detail, .. } => report!("coracle: reconnecting: {detail}"),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(format: OutputFormat) -> String {
        let mut out = Vec::new();
        let row = |item: &(&str, u8)| vec![item.0.to_owned(), item.1.to_string()];
        let items = [("a", 1), ("long", 22)];
        Output::new(Some(format)).write_list(&mut out, &items, &["NAME", "N"], row).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_table_has_cells_of_any_width() {
        let wide = "x".repeat(70_000);
        let mut out = Vec::new();
        table(&mut out, &[vec![wide.clone(), "1".into()], vec!["y".into(), "2".into()]]).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), format!("{wide}  1\ny{}2\n", " ".repeat(70_001)));
    }

    #[test]
    fn list_is_printed_in_each_format() {
        assert_eq!(list(OutputFormat::Table), "NAME  N\na     1\nlong  22\n");
        assert_eq!(list(OutputFormat::Raw), "a\nlong\n");
        assert_eq!(list(OutputFormat::Ndjson), "[\"a\",1]\n[\"long\",22]\n");
        assert!(list(OutputFormat::Json).starts_with("[\n  [\n"));
    }

    #[test]
    fn item_is_printed_in_each_format() {
        let show = |format| {
            let mut out = Vec::new();
            let fields = [("token", "8".to_owned()), ("valid for", "30s".to_owned())];
            Output::new(Some(format)).write_item(&mut out, &[1], &fields).unwrap();
            String::from_utf8(out).unwrap()
        };
        assert_eq!(show(OutputFormat::Table), "token      8\nvalid for  30s\n");
        assert_eq!(show(OutputFormat::Raw), "8\n");
        assert_eq!(show(OutputFormat::Ndjson), "[1]\n");
    }
}
