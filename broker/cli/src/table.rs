//! Prints lists: on a terminal as a table with a heading, otherwise separated by tabs without a heading.

use std::io::{self, IsTerminal, Write};

use super::output::paint;
use super::{CommandError, colored_stdout};

/// Prints the rows to standard output.
pub fn print(
    heading: &[&str],
    rows: impl IntoIterator<Item = Vec<String>>,
) -> Result<(), CommandError> {
    let out = io::stdout();
    let rows: Vec<_> = rows.into_iter().collect();
    Ok(write(&mut out.lock(), heading, &rows, out.is_terminal(), colored_stdout())?)
}

/// Writes the rows, either as an aligned table with a heading, or with their cells separated by tabs.
pub fn write(
    out: &mut impl Write,
    heading: &[&str],
    rows: &[Vec<String>],
    aligned: bool,
    colored: bool,
) -> io::Result<()> {
    if !aligned {
        return rows.iter().try_for_each(|row| writeln!(out, "{}", row.join("\t")));
    }
    let mut widths: Vec<usize> = heading.iter().map(|text| text.len()).collect();
    for row in rows {
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = cell.chars().count().max(*width);
        }
    }
    writeln!(out, "{}", paint(colored, "1", &align(heading, &widths)))?;
    rows.iter().try_for_each(|row| writeln!(out, "{}", align(row, &widths)))
}

fn align(cells: &[impl AsRef<str>], widths: &[usize]) -> String {
    let cells = cells.iter().zip(widths).map(|(cell, width)| format!("{:width$}", cell.as_ref()));
    cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::write;

    fn check(aligned: bool, colored: bool, expected: &str) {
        let rows =
            [vec!["d1".to_owned(), "enabled".to_owned()], vec!["device-2".into(), "x".into()]];
        let mut out = Vec::new();
        write(&mut out, &["ID", "STATUS"], &rows, aligned, colored).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn rows_are_aligned_or_separated_by_tabs() {
        check(true, false, "ID        STATUS\nd1        enabled\ndevice-2  x\n");
        check(true, true, "\x1b[1mID        STATUS\x1b[0m\nd1        enabled\ndevice-2  x\n");
        check(false, false, "d1\tenabled\ndevice-2\tx\n");
    }
}
