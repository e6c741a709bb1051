//! Extracts the last line of a command's output as short, plain text.

/// This leaves room for a prefix in the reason of a nack, which has at most 512 bytes.
const MAX_BYTES: usize = 400;

/// The start of the last line that is not blank. A carriage return also ends a line, as in a progress bar.
#[derive(Default)]
pub(super) struct LastLine {
    bytes: Vec<u8>,
    is_complete: bool,
    is_in_escape: bool,
}

impl LastLine {
    pub fn push(&mut self, output: &[u8]) {
        for &byte in output {
            match byte {
                b'\n' | b'\r' => {
                    self.is_complete = true;
                    self.is_in_escape = false;
                }
                // The terminal sequences for colors and cursor movements end with a letter.
                0x1b => self.is_in_escape = true,
                _ if self.is_in_escape => self.is_in_escape = !byte.is_ascii_alphabetic(),
                ..=b' ' if self.is_complete => {}
                _ => self.append(byte),
            }
        }
    }

    fn append(&mut self, byte: u8) {
        if std::mem::take(&mut self.is_complete) {
            self.bytes.clear();
        }
        if self.bytes.len() < MAX_BYTES {
            self.bytes.push(byte);
        }
    }

    pub fn text(&self) -> Option<String> {
        let text = String::from_utf8_lossy(&self.bytes).replace(char::is_control, " ");
        let text = text[..text.floor_char_boundary(MAX_BYTES)].trim();
        (!text.is_empty()).then(|| text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn last_line(output: &[u8]) -> Option<String> {
        let mut line = LastLine::default();
        line.push(output);
        line.text()
    }

    #[test]
    fn the_last_line_is_short_plain_text() {
        assert_eq!(last_line(b" \n\n"), None);
        assert_eq!(last_line(b"10%\r20%").unwrap(), "20%");
        assert_eq!(last_line(b"a\n\x1b[1;31mno\tdisk\r\n \n\x1b[0m").unwrap(), "no disk");
        assert!(last_line(&[0xff; 5000]).unwrap().len() <= MAX_BYTES);
    }
}
