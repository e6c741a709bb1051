//! Splits input that arrives in chunks into lines, whichever program wrote it.
//!
//! UTF-16 is detected as in [`text::decode`], and converted to UTF-8. Other text is passed on unchanged. `>>` can append
//! a line in another encoding. It is rejected if it cannot be text in the input's encoding, and gets a warning if it can.

use coracle_client::api::text::{self, NotText};

/// No server accepts a larger value.
const MAX_LINE_BYTES: usize = 1024 * 1024;
/// The size of the longest line in UTF-16, with a byte-order mark and CRLF.
const MAX_ENCODED_BYTES: usize = 2 * (MAX_LINE_BYTES + 3);
const NOT_TEXT: &str = "a line is not text in the encoding of the input; save all of the input as UTF-8";

/// A line that is not blank, without its line ending and byte-order mark.
pub struct Line {
    pub number: u64,
    pub bytes: Vec<u8>,
    /// Why this may not be the text that was meant.
    pub warning: Option<&'static str>,
}

#[derive(Clone, Copy)]
enum Encoding {
    /// Any encoding that extends ASCII. Valid UTF-8 in one line proves nothing, because a line of GBK can be valid too.
    Unmarked,
    /// With a byte-order mark.
    Utf8,
    Utf16Little,
    Utf16Big,
}

impl Encoding {
    /// Returns `None` if that takes more bytes.
    fn detect(start: &[u8], is_complete: bool) -> Result<Option<Self>, NotText> {
        Ok(match start {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(NotText::Utf32),
            [_] | [0xff, 0xfe, ..] | [0, 0, ..] if start.len() < 4 && !is_complete => None,
            [0xef, 0xbb] if !is_complete => None,
            [0xef, 0xbb, 0xbf, ..] => Some(Self::Utf8),
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Some(Self::Utf16Little),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Some(Self::Utf16Big),
            _ => Some(Self::Unmarked),
        })
    }

    /// Returns the encodings of CR and LF.
    fn line_endings(self) -> [&'static [u8]; 2] {
        match self {
            Self::Unmarked | Self::Utf8 => [b"\r", b"\n"],
            Self::Utf16Little => [b"\r\0", b"\n\0"],
            Self::Utf16Big => [b"\0\r", b"\0\n"],
        }
    }

    fn line(self, number: u64, encoded: &[u8]) -> Result<Option<Line>, String> {
        let decoded = self.decode(encoded).ok_or(NOT_TEXT)?;
        // Concatenated files have byte-order marks on later lines too.
        let bytes = decoded.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&decoded);
        if bytes.len() > MAX_LINE_BYTES {
            return Err(too_long());
        }

        let warning = self.warning(encoded);
        Ok((!bytes.trim_ascii().is_empty()).then(|| Line { number, bytes: bytes.to_vec(), warning }))
    }

    fn warning(self, line: &[u8]) -> Option<&'static str> {
        match self {
            Self::Unmarked if str::from_utf8(line).is_err() => {
                Some("a line is not UTF-8, and is sent unchanged")
            }
            // In this byte order, common Chinese characters end with the byte of a newline.
            Self::Utf16Big
                if line.split_inclusive(|byte| *byte == b'\n').next().is_some_and(is_utf8_lines) =>
            {
                Some("a line is read as UTF-16, but may be appended UTF-8")
            }
            _ => None,
        }
    }

    /// Returns `None` if the line is not text in this encoding.
    fn decode(self, line: &[u8]) -> Option<Vec<u8>> {
        let from_utf16 = |mark: &[u8]| Some(text::decode(&[mark, line].concat()).ok()?.as_bytes().to_vec());
        let decoded = match self {
            Self::Utf8 => str::from_utf8(line).ok()?.into(),
            Self::Unmarked if matches!(line, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) => return None,
            Self::Unmarked => line.to_vec(),
            // Lines of UTF-8 would decode too, as one line of unrelated characters.
            Self::Utf16Little if starts_with_utf8_line(line) => return None,
            Self::Utf16Little => from_utf16(b"\xff\xfe")?,
            Self::Utf16Big => from_utf16(b"\xfe\xff")?,
        };
        Some(decoded).filter(|bytes| !bytes.contains(&0))
    }
}

/// In little-endian UTF-16, a newline of UTF-8 would be an Indic character. No real text has one directly after several
/// characters whose bytes all look like text.
fn starts_with_utf8_line(line: &[u8]) -> bool {
    let is_indic = |unit: usize| line[2 * unit + 1] == b'\n';
    let follows_text =
        |unit: usize| (unit >= 2 || line[2 * unit] == b'\r') && !is_indic(0) && !is_indic(unit - 1);
    let end = (1..line.len() / 2).find(|unit| is_indic(*unit) && follows_text(*unit));
    end.is_some_and(|unit| is_utf8_text(&line[..=2 * unit]))
}

/// Whether bytes that should be UTF-16 look like complete lines of UTF-8.
fn is_utf8_lines(bytes: &[u8]) -> bool {
    bytes.ends_with(b"\n") && bytes.get(1) != Some(&b'\n') && is_utf8_text(bytes)
}

fn is_utf8_text(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| text.chars().all(|it| !it.is_control() || it.is_whitespace()))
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
                lines.extend(encoding.line(self.completed_lines + 1, &self.pending[start..self.scanned])?);
                self.completed_lines += 1;
                start = self.scanned + newline.len();
            }
            self.follows_carriage_return = unit == carriage_return;
            self.scanned += newline.len();
        }
        self.pending.drain(..start);
        self.scanned -= start;

        if chunk.is_empty() && matches!(encoding, Encoding::Utf16Little) && is_utf8_lines(&self.pending) {
            return Err(NOT_TEXT.into());
        }
        if chunk.is_empty() {
            lines.extend(encoding.line(self.completed_lines + 1, &self.pending)?);
        }
        if self.pending.len() > MAX_ENCODED_BYTES { Err(too_long()) } else { Ok(()) }
    }
}

fn too_long() -> String {
    format!("a line is too long for a message max_bytes={MAX_LINE_BYTES}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(input: &[u8], chunk_bytes: usize) -> Result<Vec<Line>, String> {
        let mut splitter = LineSplitter::default();
        let mut lines = Vec::new();
        for chunk in input.chunks(chunk_bytes) {
            splitter.push(chunk, &mut lines)?;
        }
        splitter.push(&[], &mut lines)?;
        Ok(lines)
    }

    fn split(input: &[u8], chunk_bytes: usize) -> Result<Vec<String>, String> {
        let lines = lines(input, chunk_bytes)?;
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
    fn a_line_in_another_encoding_is_rejected() {
        for input in [
            &b"a\n\xff\xfeb\0\r\0\n\0"[..],
            b"a\nb\0\r\0\n\0",
            b"a\n\0b\0\n",
            b"a\n\xff\xfe\x2d\x4e\r\0\n\0",
            b"\xef\xbb\xbfa\ncaf\xe9\n",
            b"\xff\xfea\0\n\0bc\r\n",
            b"\xff\xfea\0\n\0bc\n",
            b"\xff\xfea\0\n\0abc\n",
            b"\xff\xfea\0\n\0two\nthree\n",
            b"\xff\xfea\0\n\x00101\n102\nt\0\n\0",
            b"\xff\xfea\0\n\0order\nt\0w\0o\0\n\0",
            b"\xfe\xff\0a\0\nbc\n",
        ] {
            assert!(split(input, 1).unwrap_err().ends_with("line=2"), "{input:?}");
        }
    }

    #[test]
    fn utf_16_with_the_byte_of_a_newline_is_text() {
        for text in ["ਅਆ", "ਮੈਂ", "…ਮ", "…ਮੈਂ", "在桌子上", "ગુજરાતી"]
        {
            let saved = format!("\u{feff}{text}\nਅਆ");
            let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for input in [little, big] {
                assert_eq!(split(&input, 1).unwrap(), [format!("1:{text}"), "2:ਅਆ".into()]);
            }
        }
    }

    #[test]
    fn a_line_that_may_be_in_another_encoding_is_passed_on_with_a_warning() {
        for (input, second) in [
            (&b"a\ncaf\xe9\n"[..], &b"caf\xe9"[..]),
            (b"caf\xc3\xa9\ncaf\xe9\n", b"caf\xe9"),
            // Both lines are GBK, and the first is also valid UTF-8.
            (b"\xd2\xbb\n\xb6\xfe\n", b"\xb6\xfe"),
            (b"\xfe\xff\0a\0\nfZN\n", "晚上".as_bytes()),
            (b"\xfe\xff\0a\0\nfZN\n\0b\0\n", "晚上b".as_bytes()),
        ] {
            let lines = lines(input, 1).unwrap();
            assert_eq!(lines[0].warning, None, "{input:?}");
            assert_eq!(lines[1].bytes, second);
            assert!(lines[1].warning.is_some(), "{input:?}");
        }
    }

    #[test]
    fn an_endless_line_is_rejected_before_its_end() {
        let chunk = vec![b'x'; MAX_ENCODED_BYTES + 1];
        assert!(LineSplitter::default().push(&chunk, &mut Vec::new()).is_err());
    }
}
