//! Turns the table of releases into the constants of `Release`, and into a macro that visits some of them.

use std::fmt::Write;
use std::path::Path;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const TABLE: &str = "releases/table.txt";
    println!("cargo::rerun-if-changed={TABLE}");
    let mut constants = String::new();
    let mut all = String::new();
    let mut calls = String::new();
    let table = std::fs::read_to_string(TABLE)?;
    let rows: Vec<_> = table.lines().filter(|line| !line.starts_with('#')).collect();
    for (index, row) in rows.iter().enumerate() {
        let [version, _commit, level, fixtures] = row.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("a row of {TABLE} needs four columns: {row}").into());
        };
        let name = version.replace('.', "_");
        let fields = format!("version: {version:?}, level: {level}, fixtures: {fixtures:?}");
        writeln!(constants, "pub const V{name}: Self = Self {{ {fields} }};")?;
        write!(all, "Self::V{name},")?;
        if index == 0 || index + 2 >= rows.len() {
            write!(calls, "$each!($test, v{name}, V{name});")?;
        }
    }
    let code = format!(
        "impl Release {{ {constants}
            /// All releases, oldest first.
            pub const ALL: &[Self] = &[{all}];
        }}
        /// Expands to `$each!($test, v0_1_0, V0_1_0);` and so on, for the oldest release and the last two.
        #[macro_export]
        macro_rules! releases {{ ($each:ident, $test:ident) => {{ {calls} }}; }}"
    );
    Ok(std::fs::write(Path::new(&std::env::var("OUT_DIR")?).join("releases.rs"), code)?)
}
