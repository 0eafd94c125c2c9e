//! Wraps the cells of a table so that it fits a terminal.

/// The space between two columns.
pub const GAP: usize = 2;
/// A column of text is not made narrower than this.
const TEXT_WIDTH_MIN: usize = 14;

fn width(text: &str) -> usize {
    text.chars().count()
}

/// Returns whether the rows fit without wrapping.
pub fn fits(rows: &[Vec<String>], available: usize) -> bool {
    total(&widths(rows, rows[0].len())) <= available
}

fn widths(rows: &[Vec<String>], columns: usize) -> Vec<usize> {
    (0..columns).map(|at| rows.iter().map(|row| width(&row[at])).max().unwrap_or(0)).collect()
}

fn total(widths: &[usize]) -> usize {
    widths.iter().sum::<usize>() + GAP * widths.len().saturating_sub(1)
}

/// Wraps the header, which is the first row, and then the widest columns of text. Returns `None` if that is not enough.
pub fn wrapped(rows: &[Vec<String>], is_number: &[bool], available: usize) -> Option<Vec<Vec<String>>> {
    let (header, body) = rows.split_first()?;
    let words: Vec<_> = header.iter().map(|name| name.split(' ').map(width).max().unwrap_or(0)).collect();
    let mut widths: Vec<_> = widths(body, header.len()).iter().zip(&words).map(|(a, b)| *a.max(b)).collect();
    while total(&widths) > available {
        let can_shrink = |at: &usize| !is_number[*at] && widths[*at] > TEXT_WIDTH_MIN.max(words[*at]);
        let widest = (0..widths.len()).filter(can_shrink).max_by_key(|at| widths[*at])?;
        widths[widest] -= 1;
    }
    Some(
        rows.iter()
            .map(|row| row.iter().zip(&widths).map(|(text, max)| wrap(text, *max)).collect())
            .collect(),
    )
}

/// Turns a row into one line per column, with the column's name and the value. A long value, such as an HMAC, is left
/// for the terminal to wrap, so that it can be copied.
pub fn turned(header: &[String], row: &[String]) -> Vec<Vec<String>> {
    header.iter().zip(row).map(|(name, value)| vec![name.clone(), value.clone()]).collect()
}

/// Breaks text into lines of at most `max` characters, after a separator where there is one.
fn wrap(text: &str, max: usize) -> String {
    let mut lines = Vec::new();
    let mut rest = text;
    while let Some((limit, next)) = rest.char_indices().nth(max.max(1)) {
        let separator = rest[..limit].rfind([' ', ',', '.', '-', '_', '/']).filter(|_| next != ' ');
        let (line, after) = rest.split_at(separator.map_or(limit, |at| at + 1));
        lines.push(line.trim_end());
        rest = after.trim_start();
    }
    lines.push(rest);
    lines.join("\n")
}
