//! Splits input that arrives in chunks into lines. The input is UTF-8, or UTF-16 with a byte-order mark.

use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// No server accepts a larger value.
const MAX_LINE_BYTES: usize = 1024 * 1024;
const NOT_TEXT: &str =
    "a line is not UTF-8, or UTF-16 with a byte-order mark; save all of the input as UTF-8";

/// A line that is not blank, without its line ending and byte-order mark.
pub struct Line {
    pub number: u64,
    pub bytes: Vec<u8>,
}

pub struct LineSplitter {
    decoder: Decoder,
    /// The start of the next line.
    pending: String,
    /// Whether the last line ended with a CR, so that an LF belongs to the same line ending.
    follows_carriage_return: bool,
    completed_lines: u64,
}

impl Default for LineSplitter {
    fn default() -> Self {
        let decoder = UTF_8.new_decoder();
        Self { decoder, pending: String::new(), follows_carriage_return: false, completed_lines: 0 }
    }
}

impl LineSplitter {
    /// Appends the lines that `chunk` completes to `lines`, up to the first invalid one. An empty chunk ends the input.
    pub fn push(&mut self, chunk: &[u8], lines: &mut Vec<Line>) -> Result<(), String> {
        self.split(chunk, lines).map_err(|why| format!("{why} line={}", self.completed_lines + 1))
    }

    fn split(&mut self, chunk: &[u8], lines: &mut Vec<Line>) -> Result<(), String> {
        let is_last = chunk.is_empty();
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(chunk.len());
        let mut text = String::with_capacity(capacity.expect("a chunk is small"));
        let (decoded, _) = self.decoder.decode_to_string_without_replacement(chunk, &mut text, is_last);

        for piece in text.split_inclusive(['\r', '\n']) {
            if piece != "\n" || !self.follows_carriage_return {
                self.append(piece.trim_end_matches(['\r', '\n']))?;
                if piece.ends_with(['\r', '\n']) {
                    lines.extend(self.end_line());
                }
            }
            self.follows_carriage_return = piece.ends_with('\r');
        }

        if decoded != DecoderResult::InputEmpty {
            return Err(NOT_TEXT.into());
        }
        if is_last {
            lines.extend(self.end_line());
        }
        Ok(())
    }

    fn append(&mut self, text: &str) -> Result<(), String> {
        // UTF-32, and UTF-16 without a byte-order mark, decode to text with NULs.
        if text.contains('\0') {
            return Err(NOT_TEXT.into());
        }
        // Concatenated files have byte-order marks on later lines too.
        self.pending += if self.pending.is_empty() { text.trim_start_matches('\u{feff}') } else { text };
        if self.pending.len() > MAX_LINE_BYTES {
            return Err(format!("a line is too long for a message max_bytes={MAX_LINE_BYTES}"));
        }
        Ok(())
    }

    fn end_line(&mut self) -> Option<Line> {
        let bytes = std::mem::take(&mut self.pending).into_bytes();
        self.completed_lines += 1;
        (!bytes.trim_ascii().is_empty()).then_some(Line { number: self.completed_lines, bytes })
    }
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
        let text = "a \r\n\r\n \t\nĀਅĀ🛶\n\u{feff}last";
        let only_carriage_returns = text.replace("\r\n", "\r").replace('\n', "\r");
        for saved in [text.to_owned(), only_carriage_returns, format!("{text}\r\n")] {
            let marked = format!("\u{feff}{saved}");
            let little: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for input in [saved.as_bytes(), marked.as_bytes(), &little, &big] {
                for size in 1..=input.len() {
                    assert_eq!(split(input, size).unwrap(), ["1:a ", "4:ĀਅĀ🛶", "5:last"]);
                }
            }
        }
    }

    #[test]
    fn the_shortest_inputs_are_read() {
        assert!(split(b"", 1).unwrap().is_empty());
        assert!(split(b"\xff\xfe", 1).unwrap().is_empty());
        assert_eq!(split(b"7", 1).unwrap(), ["1:7"]);
    }

    #[test]
    fn another_encoding_is_rejected_with_its_line() {
        for (input, line) in [
            (&b"a\0\n\0"[..], 1),
            (b"\xff\xfe\0\0a\0\0\0", 1),
            (b"a\ncaf\xe9\n", 2),
            (b"a\n\xff\xfeb\0\r\0\n\0", 2),
            (b"a\nb\0\r\0\n\0", 2),
            (b"\xff\xfea\0\n\0b", 2),
        ] {
            for size in [1, input.len()] {
                assert_eq!(split(input, size), Err(format!("{NOT_TEXT} line={line}")), "{input:?}");
            }
        }
    }

    #[test]
    fn an_endless_line_is_rejected_before_its_end() {
        let chunk = vec![b'x'; MAX_LINE_BYTES + 1];
        assert!(LineSplitter::default().push(&chunk, &mut Vec::new()).is_err());
    }
}
