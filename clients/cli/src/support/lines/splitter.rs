//! Splits input that arrives in chunks into lines, whichever program wrote it.
//!
//! UTF-16 is detected as in [`text::decode`], and converted to UTF-8. Other bytes are passed on unchanged.

use coracle_client::api::text::{self, NotText};

/// No server accepts a larger value.
const MAX_LINE_BYTES: usize = 1024 * 1024;
/// The size of the longest line in UTF-16, with a byte-order mark and CRLF.
const MAX_ENCODED_BYTES: usize = 2 * (MAX_LINE_BYTES + 3);

/// A line that is not blank, without its line ending and byte-order mark.
pub struct Line {
    pub number: u64,
    pub bytes: Vec<u8>,
}

#[derive(Clone, Copy)]
enum Encoding {
    Bytes,
    Utf16Little,
    Utf16Big,
}

impl Encoding {
    /// Returns `None` if that takes more bytes.
    fn detect(start: &[u8], is_complete: bool) -> Result<Option<Self>, NotText> {
        Ok(match start {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(NotText::Utf32),
            [_] | [0xff, 0xfe, ..] | [0, 0, ..] if start.len() < 4 && !is_complete => None,
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Some(Self::Utf16Little),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Some(Self::Utf16Big),
            _ => Some(Self::Bytes),
        })
    }

    /// Returns the encodings of CR and LF.
    fn line_endings(self) -> [&'static [u8]; 2] {
        match self {
            Self::Bytes => [b"\r", b"\n"],
            Self::Utf16Little => [b"\r\0", b"\n\0"],
            Self::Utf16Big => [b"\0\r", b"\0\n"],
        }
    }

    fn decode(self, line: &[u8]) -> Result<Vec<u8>, NotText> {
        let mark: &[u8] = match self {
            Self::Bytes => return Ok(line.to_vec()),
            Self::Utf16Little => b"\xff\xfe",
            Self::Utf16Big => b"\xfe\xff",
        };
        Ok(text::decode(&[mark, line].concat())?.into_owned().into_bytes())
    }
}

#[derive(Default)]
pub struct LineSplitter {
    encoding: Option<Encoding>,
    /// The start of the next line.
    pending: Vec<u8>,
    /// How many bytes of `pending` are known to have no newline.
    scanned: usize,
    /// Whether the last scanned character was a CR, so that an LF belongs to the same line ending.
    follows_carriage_return: bool,
    completed_lines: u64,
}

impl LineSplitter {
    /// Appends the lines that `chunk` completes to `lines`, up to the first invalid one. An empty chunk ends the input.
    pub fn push(&mut self, chunk: &[u8], lines: &mut Vec<Line>) -> Result<(), String> {
        self.split(chunk, lines).map_err(|why| format!("{why} line={}", self.completed_lines + 1))
    }

    fn split(&mut self, chunk: &[u8], lines: &mut Vec<Line>) -> Result<(), String> {
        self.pending.extend_from_slice(chunk);
        if self.encoding.is_none() {
            self.encoding =
                Encoding::detect(&self.pending, chunk.is_empty()).map_err(|why| why.to_string())?;
        }
        let Some(encoding) = self.encoding else { return Ok(()) };

        let [carriage_return, newline] = encoding.line_endings();
        let mut start = 0;
        while let Some(unit) = self.pending.get(self.scanned..self.scanned + newline.len()) {
            if unit == newline && self.follows_carriage_return {
                start += newline.len();
            } else if unit == newline || unit == carriage_return {
                lines.extend(self.line(encoding, &self.pending[start..self.scanned])?);
                self.completed_lines += 1;
                start = self.scanned + newline.len();
            }
            self.follows_carriage_return = unit == carriage_return;
            self.scanned += newline.len();
        }
        self.pending.drain(..start);
        self.scanned -= start;

        if chunk.is_empty() {
            lines.extend(self.line(encoding, &self.pending)?);
        }
        if self.pending.len() > MAX_ENCODED_BYTES { Err(too_long()) } else { Ok(()) }
    }

    fn line(&self, encoding: Encoding, encoded: &[u8]) -> Result<Option<Line>, String> {
        let decoded = encoding.decode(encoded).map_err(|why| why.to_string())?;
        // Concatenated files have byte-order marks on later lines too.
        let bytes = decoded.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&decoded);
        if bytes.len() > MAX_LINE_BYTES {
            return Err(too_long());
        }

        let number = self.completed_lines + 1;
        Ok((!bytes.trim_ascii().is_empty()).then(|| Line { number, bytes: bytes.to_vec() }))
    }
}

fn too_long() -> String {
    format!("a line is too long for a message max_bytes={MAX_LINE_BYTES}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(input: &[u8], chunk_bytes: usize) -> Result<Vec<String>, String> {
        let mut splitter = LineSplitter::default();
        let mut lines = Vec::new();
        for chunk in input.chunks(chunk_bytes) {
            splitter.push(chunk, &mut lines)?;
        }
        splitter.push(&[], &mut lines)?;
        Ok(lines.iter().map(|it| format!("{}:{}", it.number, String::from_utf8_lossy(&it.bytes))).collect())
    }

    #[test]
    fn all_encodings_and_chunk_sizes_give_the_same_lines() {
        // In UTF-16, the fourth line has the bytes of a newline at an odd offset.
        let text = "a \r\n\r\n \t\nĀਅĀ🛶\nlast";
        let only_carriage_returns = text.replace("\r\n", "\r").replace('\n', "\r");
        for saved in [text.to_owned(), only_carriage_returns, format!("\u{feff}{text}\r\n")] {
            let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for input in [saved.as_bytes(), &little, &big] {
                for size in 1..=input.len() {
                    assert_eq!(split(input, size).unwrap(), ["1:a ", "4:ĀਅĀ🛶", "5:last"]);
                }
            }
        }
    }

    #[test]
    fn the_shortest_inputs_need_no_encoding() {
        assert!(split(b"", 1).unwrap().is_empty());
        assert!(split(b"\xff\xfe", 1).unwrap().is_empty());
        assert_eq!(split(b"7", 1).unwrap(), ["1:7"]);
    }

    #[test]
    fn invalid_input_is_rejected_with_its_line() {
        assert!(split(b"\xff\xfea\0\n\0b", 1).unwrap_err().ends_with("line=2"));
        assert!(split(b"\xff\xfe\0\0a\0\0\0", 1).unwrap_err().contains("UTF-32"));
    }

    #[test]
    fn an_endless_line_is_rejected_before_its_end() {
        let chunk = vec![b'x'; MAX_ENCODED_BYTES + 1];
        assert!(LineSplitter::default().push(&chunk, &mut Vec::new()).is_err());
    }
}
