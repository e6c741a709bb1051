//! Parses the commands of a documentation page and the results that their comments promise.

use std::process::Command;

/// The lines of one `sh` block.
#[derive(Debug, PartialEq)]
pub struct Block {
    /// Whether its first line says to run it in another terminal.
    pub elsewhere: bool,
    pub commands: Vec<PageCommand>,
}

/// A command, which may span several lines.
#[derive(Debug, PartialEq)]
pub struct PageCommand {
    /// Its line number in the page, from 1.
    pub line: usize,
    pub text: String,
    pub note: Expectation,
}

/// The expected result, from the command's trailing comment and the comment lines below it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Expectation {
    /// `409 lock_held: …`
    pub status: Option<u16>,
    /// `exit code 4`
    pub exit: Option<i32>,
    /// `… Ctrl-C …`
    pub endless: bool,
    /// `{"revision":1,…}`
    pub answers: Vec<String>,
}

impl Expectation {
    fn add(&mut self, comment: &str) {
        let comment = comment.trim();
        let first = comment.split([' ', ':', ',']).next().unwrap_or_default();
        self.status = self.status.or(first.parse().ok().filter(|status| (400..600).contains(status)));
        let code = comment.strip_prefix("exit code ").and_then(|rest| rest.split([' ', ':', ',']).next());
        self.exit = self.exit.or(code.and_then(|code| code.parse().ok()));
        self.endless |= comment.contains("Ctrl-C");
        self.answer(comment);
    }

    fn answer(&mut self, comment: &str) {
        if comment.starts_with(['{', '[', '"']) {
            self.answers.push(comment.to_owned());
        }
    }
}

/// Returns the blocks of a page that the test runs.
///
/// # Errors
/// Fails if a block ends with an incomplete command, or has commands that are skipped without a stated reason.
pub fn blocks(text: &str) -> Result<Vec<Block>, String> {
    let lines: Vec<&str> = text.lines().collect();
    let mut blocks = Vec::new();
    let mut at = 0;
    while at < lines.len() {
        let Some(language) = lines[at].trim_start().strip_prefix("```") else {
            at += 1;
            continue;
        };
        let reason = at.checked_sub(1).and_then(|before| lines[before].trim().strip_prefix("<!-- not run: "));
        let begin = at + 1;
        let length = lines[begin..].iter().position(|line| line.trim_start().starts_with("```"));
        let end = begin + length.ok_or_else(|| format!("{at}: this block has no end"))?;
        let command =
            |line: &&str| ["curl ", "coracle "].iter().any(|word| line.trim_start().starts_with(word));
        if reason.is_none() && language == "sh" {
            blocks.push(block(&lines[begin..end], begin + 1)?);
        } else if reason.is_none() && lines[begin..end].iter().any(command) {
            return Err(format!(
                "{begin}: a block with commands is `sh`, or <!-- not run: REASON --> is above it"
            ));
        }
        at = end + 1;
    }
    Ok(blocks)
}

/// Parses lines into commands, given the page's line number of the first.
fn block(lines: &[&str], first: usize) -> Result<Block, String> {
    let elsewhere = lines.first().is_some_and(|line| line.starts_with('#') && line.contains("terminal"));
    let mut commands: Vec<PageCommand> = Vec::new();
    let mut open = String::new();
    for (number, line) in (first..).zip(lines) {
        if open.is_empty() && (line.trim().is_empty() || line.trim_start().starts_with('#')) {
            if let Some(command) = commands.last_mut() {
                command.note.answer(line.trim_start().trim_start_matches('#').trim_start());
            }
            continue;
        }
        open.push_str(line);
        open.push('\n');
        if whole(&open) {
            let text = std::mem::take(&mut open);
            let mut note = Expectation::default();
            note.add(comment(&text));
            commands.push(PageCommand { line: number + 1 - text.lines().count(), text, note });
        }
    }
    if open.is_empty() {
        Ok(Block { elsewhere, commands })
    } else {
        Err(format!("{first}: bash does not understand\n{open}"))
    }
}

/// Whether bash would run this text without waiting for more lines. It warns of an unterminated here-document.
fn whole(text: &str) -> bool {
    let parsed = Command::new("bash").args(["-n", "-c", text]).output().expect("bash");
    parsed.status.success() && parsed.stderr.is_empty() && !text.trim_end().ends_with('\\')
}

/// The last comment of a command.
fn comment(text: &str) -> &str {
    let mut quote = None;
    let mut before = '\n';
    let mut found = "";
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match (quote, character) {
            (None | Some('"'), '\\') => drop(characters.next()),
            (None, '\'' | '"') => quote = Some(character),
            (Some(open), _) if open == character => quote = None,
            (None, '#') if before.is_whitespace() => {
                found = text[at + 1..].lines().next().unwrap_or_default();
                characters.by_ref().find(|(_, next)| *next == '\n');
            }
            _ => {}
        }
        before = character;
    }
    found
}

#[test]
fn page_is_parsed_into_commands_and_expected_output() {
    let page = r##"
```sh
curl a -d '{"x": "#"}' # 409 lock_held: somebody has it
for x in 1 2; do
  echo "$x" # each
done

curl b \
  -N   # a line a change, until Ctrl-C
# {"revision":1,…}
```
<!-- not run: needs three machines -->
```
coracle serve
```
```sh
# in another terminal
coracle lock x -- true   # exit code 4: it is held
```
"##;
    let blocks = blocks(page).expect("a good page");
    let seen: Vec<_> =
        blocks.iter().flat_map(|block| &block.commands).map(|typed| (typed.line, &typed.note)).collect();
    let note = Expectation::default;
    assert_eq!(
        seen,
        [
            (3, &Expectation { status: Some(409), ..note() }),
            (4, &note()),
            (8, &Expectation { endless: true, answers: vec![r#"{"revision":1,…}"#.into()], ..note() }),
            (18, &Expectation { exit: Some(4), ..note() }),
        ]
    );
    assert_eq!(blocks.iter().map(|block| block.elsewhere).collect::<Vec<_>>(), [false, true]);
    for bad in ["```\ncurl a\n```", "```sh\necho 'a\n```", "```sh\necho"] {
        assert!(self::blocks(bad).is_err(), "{bad}");
    }
}
