//! Turns the table of releases into the constants of `Release`.

use std::fmt::Write;
use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const TABLE: &str = "releases/table.txt";
    println!("cargo::rerun-if-changed={TABLE}");
    let mut constants = String::new();
    let mut all = String::new();
    let table = std::fs::read_to_string(TABLE)?;
    for row in table.lines().filter(|line| !line.starts_with('#')) {
        let [version, _commit, level, fixtures] = row.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("a row of {TABLE} needs four columns: {row}").into());
        };
        let name = version.replace('.', "_");
        let fields = format!("version: {version:?}, level: {level}, fixtures: {fixtures:?}");
        writeln!(constants, "pub const V{name}: Self = Self {{ {fields} }};")?;
        write!(all, "Self::V{name},")?;
    }
    let code = format!(
        "impl Release {{ {constants}
            /// All releases, oldest first.
            pub const ALL: &[Self] = &[{all}];
        }}"
    );
    Ok(std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("releases.rs"), code)?)
}
