//! Formats tables and wraps text to fit the width of the terminal.
//!
//! If a table is too wide, its long names are shortened first. If that isn't enough, its least important columns are dropped,
//! and a line below the table names them.
//! Output that doesn't go to a terminal stays complete, so that `grep` finds everything.

use textwrap::core::display_width;
use textwrap::{Options, WordSplitter};

use super::terminal;
use crate::output::table;

/// Names aren't shortened below this number of characters.
const NAME_WIDTH_MIN: usize = 16;
/// Blanks between two columns.
const GAP: usize = 2;
/// The last column of [`with_prose`] has at least this number of characters.
const PROSE_MIN: usize = 30;

/// The columns of a table.
pub(crate) struct Columns {
    pub(crate) header: &'static [&'static str],
    /// Headers of the columns that contain names. Only these columns can be shortened, unlike numbers and times.
    pub(crate) names: &'static [&'static str],
    /// Headers of the columns that can be dropped on a narrow terminal, the least important one first.
    pub(crate) optional: &'static [&'static str],
}

impl Columns {
    /// Returns a table that fits the terminal.
    pub(crate) fn table<R: IntoIterator<Item = String>>(&self, rows: impl IntoIterator<Item = R>) -> String {
        self.fit(rows, terminal::width())
    }

    /// Returns a table of at most `width` characters per line, if possible. `None` means that the width is unlimited.
    fn fit<R: IntoIterator<Item = String>>(
        &self,
        rows: impl IntoIterator<Item = R>,
        width: Option<usize>,
    ) -> String {
        let mut header = self.header.to_vec();
        let mut rows: Vec<Vec<String>> = rows.into_iter().map(|row| row.into_iter().collect()).collect();
        let mut optional = self.optional.iter();
        while let Some(width) = width {
            let mut widths = widths(&header, &rows);
            let is_name: Vec<bool> = header.iter().map(|name| self.names.contains(name)).collect();
            if shrink(&mut widths, &is_name, width) {
                for cell in rows.iter_mut().flat_map(|row| row.iter_mut().zip(&widths)) {
                    *cell.0 = shortened(cell.0, *cell.1);
                }
                break;
            }
            // If no optional column is left to drop, give up: the names stay complete, and the terminal wraps the lines.
            let Some(dropped) = optional.next() else { break };
            if let Some(at) = header.iter().position(|name| name == dropped) {
                header.remove(at);
                rows.iter_mut().for_each(|row| drop(row.remove(at)));
            }
        }
        let hidden: Vec<_> = self.header.iter().copied().filter(|name| !header.contains(name)).collect();
        match width.filter(|_| !hidden.is_empty()) {
            Some(width) => {
                let note = format!("(too narrow for {}; pipe to cat to see all)", hidden.join(", "));
                format!("{}\n{}", table(&header, rows), wrapped(&note, width))
            }
            None => table(&header, rows),
        }
    }
}

fn widths(header: &[&str], rows: &[Vec<String>]) -> Vec<usize> {
    let widest = |at: usize| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0);
    header.iter().enumerate().map(|(at, name)| widest(at).max(name.chars().count())).collect()
}

/// Narrows the widest name column, one character at a time, until the table fits into `width`. Returns whether it fits.
fn shrink(widths: &mut [usize], is_name: &[bool], width: usize) -> bool {
    let gaps = GAP * widths.len().saturating_sub(1);
    while widths.iter().sum::<usize>() + gaps > width {
        let names =
            widths.iter_mut().zip(is_name).filter(|(width, is_name)| **is_name && **width > NAME_WIDTH_MIN);
        let Some((widest, _)) = names.max_by_key(|(width, _)| **width) else { return false };
        *widest -= 1;
    }
    true
}

/// Replaces the middle of a long text by `…`. The beginning and the end of a name tell most about it.
fn shortened(text: &str, width: usize) -> String {
    let length = text.chars().count();
    if length <= width {
        return text.to_owned();
    }
    let end = (width - 1) / 2;
    let start = width - 1 - end;
    text.chars().take(start).chain(['…']).chain(text.chars().skip(length - end)).collect()
}

/// Returns a table whose last column is text. On a terminal, long text is wrapped within that column.
pub(crate) fn with_prose<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    prose(header, rows, terminal::width())
}

fn prose<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
    width: Option<usize>,
) -> String {
    let mut rows: Vec<Vec<String>> = rows.into_iter().map(Vec::from).collect();
    if let (Some(width), Some((_, others))) = (width, widths(&header, &rows).split_last()) {
        let others: usize = others.iter().map(|width| width + GAP).sum();
        for text in rows.iter_mut().filter_map(|row| row.last_mut()) {
            *text = wrapped(text, width.saturating_sub(others).max(PROSE_MIN));
        }
    }
    table(&header, rows)
}

/// Returns a sentence with line breaks where the terminal needs them. All lines get the indentation of the first one.
pub(crate) fn sentence(text: String) -> String {
    let (indentation, words) = text.split_at(text.len() - text.trim_start_matches(' ').len());
    labeled(indentation, words)
}

/// Returns the lines, broken between words where the terminal needs it. A continuation is indented.
pub(crate) fn hanging(text: &str) -> String {
    const INDENT: &str = "    ";
    let Some(width) = terminal::width() else { return text.to_owned() };
    let hang = |line: &str| {
        if display_width(line) <= width {
            return line.to_owned();
        }
        let pieces = wrapped(line, width.saturating_sub(INDENT.len()));
        pieces.lines().map(str::trim).collect::<Vec<_>>().join(&format!("\n{INDENT}"))
    };
    text.lines().map(hang).collect::<Vec<_>>().join("\n")
}

/// Returns the label followed by the text. On a terminal, long text is wrapped, and indented by the width of the label.
pub(crate) fn labeled(label: &str, text: &str) -> String {
    let Some(width) = terminal::width() else { return format!("{label}{text}") };
    let indentation = display_width(label);
    let lines = wrapped(text, width.saturating_sub(indentation));
    format!("{label}{}", lines.replace('\n', &format!("\n{:indentation$}", "")))
}

/// Breaks text into lines of at most `width` characters. A longer word gets its own line.
pub(crate) fn wrapped(text: &str, width: usize) -> String {
    textwrap::fill(text, Options::new(width).break_words(false).word_splitter(WordSplitter::NoHyphenation))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: Columns =
        Columns { header: &["LOCK", "TOKEN", "AGE"], names: &["LOCK"], optional: &["AGE", "TOKEN"] };

    fn fit(name: &str, width: Option<usize>) -> Vec<String> {
        let text = COLUMNS.fit([[name.to_owned(), "1800000000000034".to_owned(), "12.4s".to_owned()]], width);
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn long_names_are_shortened_before_columns_are_dropped() {
        let name = "orders/europe/frankfurt/shard-7";
        assert_eq!(fit(name, None)[1], format!("{name}  1800000000000034  12.4s"));
        assert_eq!(
            fit(name, Some(45)),
            ["LOCK                  TOKEN             AGE", "orders/eur…t/shard-7  1800000000000034  12.4s",]
        );
        assert_eq!(fit(name, Some(36))[1], "orders/eu…/shard-7  1800000000000034");
        assert_eq!(fit(name, Some(36))[2..].join(" "), "(too narrow for AGE; pipe to cat to see all)");
        assert_eq!(fit(name, Some(20))[1], "orders/eur…t/shard-7");
        assert_eq!(fit(name, Some(5))[1], name, "nothing is left to drop");
    }

    #[test]
    fn colors_do_not_count_for_line_breaks() {
        assert_eq!(wrapped("\x1b[32mHealthy\x1b[0m: leader n2", 15), "\x1b[32mHealthy\x1b[0m: leader\nn2");
    }

    #[test]
    fn prose_continues_below_its_column() {
        let text = prose(["CODE", "MEANING"], [["7".to_owned(), "eight words ".repeat(4)]], Some(36));
        assert_eq!(text, "CODE  MEANING\n7     eight words eight words eight\n      words eight words");
    }
}
