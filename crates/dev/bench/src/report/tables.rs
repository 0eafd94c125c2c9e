//! The tables of figures and of targets, as aligned text and as Markdown.

use super::figure::{COLD_MARK, COLD_NOTE, Figure, OTTLA, columns_of, number};

/// Rows of text, of which the first is the header.
struct Table {
    rows: Vec<Vec<String>>,
    /// The number of columns at the left that contain names. The others are aligned to the right.
    names: usize,
}

/// Returns all figures, and the targets last.
pub fn text(figures: &[Figure]) -> String {
    let (clients, brokers): (Vec<_>, Vec<_>) = figures.iter().partition(|figure| figure.is_of_clients());
    let tables = [list(&brokers), list(&clients), targets(figures)];
    let texts = tables.iter().filter(|table| table.rows.len() > 1).map(Table::to_text);
    texts.chain(footnote(figures)).collect::<Vec<_>>().join("\n")
}

fn footnote(figures: &[Figure]) -> Option<String> {
    figures.iter().any(Figure::has_cold_value).then(|| format!("({COLD_MARK}) {COLD_NOTE}\n"))
}

/// Returns the targets, and then a table for each family of cells with the same figures.
pub fn markdown(figures: &[Figure]) -> String {
    let mut cells: Vec<Vec<&Figure>> = Vec::new();
    for figure in figures {
        add_to_group(&mut cells, figure, |first| first.cell == figure.cell);
    }
    let mut families: Vec<Vec<&[&Figure]>> = Vec::new();
    for cell in &cells {
        add_to_group(&mut families, cell, |first| family_key(first) == family_key(cell));
    }
    let mut sections = vec![format!("## Targets\n\n{}", targets(figures).to_markdown())];
    for family in &families {
        let (first, all) = (&family[0][0].cell, family.concat());
        sections.push(if family.len() == 1 {
            format!("## {first}\n\n{}", list(&all).to_markdown())
        } else {
            let subjects: Vec<&str> = columns_of(&all).into_iter().map(|(_, name)| name).collect();
            let (subjects, table) = (subjects.join(" / "), matrix(family).to_markdown());
            format!("## {first} and similar cells\n\nEach entry lists {subjects}.\n\n{table}")
        });
    }
    sections.extend(footnote(figures));
    sections.join("\n")
}

fn add_to_group<T>(groups: &mut Vec<Vec<T>>, item: T, matches_first: impl Fn(&T) -> bool) {
    match groups.iter_mut().find(|group| matches_first(&group[0])) {
        Some(group) => group.push(item),
        None => groups.push(vec![item]),
    }
}

/// Returns the first word of a cell's name, and its figures' names and units.
fn family_key<'a>(cell: &[&'a Figure]) -> (Option<&'a str>, Vec<(&'a str, &'a str)>) {
    (
        cell[0].cell.split('-').next(),
        cell.iter().map(|figure| (figure.short_name(), figure.unit.as_str())).collect(),
    )
}

/// Returns a row for each figure, with each subject's value and Ottla's ratios to them.
fn list(figures: &[&Figure]) -> Table {
    let columns = columns_of(figures);
    let others = columns.iter().filter(|(key, _)| *key != OTTLA);
    let mut header = vec!["Figure".to_owned(), "Unit".to_owned()];
    header.extend(columns.iter().map(|(_, name)| (*name).to_owned()));
    header.extend(others.clone().map(|(_, name)| format!("Ottla / {name}")));
    let mut rows = vec![header];
    for figure in figures {
        let values = columns.iter().map(|(key, _)| figure.shown(key));
        let numbers = values.chain(others.clone().map(|(key, _)| number(figure.ratio(key))));
        rows.push([figure.name.clone(), figure.unit.clone()].into_iter().chain(numbers).collect());
    }
    Table { rows, names: 2 }
}

/// Returns a row for each cell and a column for each figure.
fn matrix(cells: &[&[&Figure]]) -> Table {
    let columns = columns_of(&cells.concat());
    let heading = |figure: &&Figure| format!("{} ({})", figure.short_name(), figure.unit);
    let entry = |figure: &&Figure| match figure.value("limit") {
        // A variant of the limit program.
        Some(value) if figure.values.len() == 1 && figure.name.ends_with(" limit") => number(Some(value)),
        _ => columns.iter().map(|(key, _)| figure.shown(key)).collect::<Vec<_>>().join(" / "),
    };
    let mut rows = vec![["Cell".to_owned()].into_iter().chain(cells[0].iter().map(heading)).collect()];
    rows.extend(
        cells.iter().map(|cell| [cell[0].cell.clone()].into_iter().chain(cell.iter().map(entry)).collect()),
    );
    Table { rows, names: 1 }
}

/// Returns a row for each target: the one furthest from being met first, and those that lack a value last.
fn targets(figures: &[Figure]) -> Table {
    let mut verdicts: Vec<_> =
        figures.iter().filter_map(|figure| Some((figure, figure.verdict()?))).collect();
    verdicts.sort_by(|(_, a), (_, b)| b.distance.unwrap_or(-1.0).total_cmp(&a.distance.unwrap_or(-1.0)));
    let header = ["Cell", "Figure", "Ottla", "Ratio", "Target", "Distance", "Result"];
    let mut rows = vec![header.map(str::to_owned).to_vec()];
    for (figure, verdict) in verdicts {
        let result = match verdict.distance {
            None => "not measured",
            Some(distance) if distance <= 1.0 => "met",
            Some(_) => "MISSED",
        };
        rows.push(vec![
            figure.cell.clone(),
            figure.short_name().to_owned(),
            format!("{} {}", number(figure.value(OTTLA)), figure.unit),
            number(verdict.ratio),
            verdict.target,
            number(verdict.distance),
            result.to_owned(),
        ]);
    }
    Table { rows, names: 2 }
}

impl Table {
    fn to_text(&self) -> String {
        let width = |column: usize| self.rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
        let widths: Vec<usize> = (0..self.rows[0].len()).map(width).collect();
        let pad = |(column, text): (usize, &String)| match widths[column] {
            width if column < self.names => format!("{text:<width$}"),
            width => format!("{text:>width$}"),
        };
        self.rows
            .iter()
            .map(|row| row.iter().enumerate().map(pad).collect::<Vec<_>>().join("  ") + "\n")
            .collect()
    }

    fn to_markdown(&self) -> String {
        let mut lines: Vec<String> =
            self.rows.iter().map(|row| format!("| {} |\n", row.join(" | "))).collect();
        lines.insert(
            1,
            format!("|{}{}\n", "---|".repeat(self.names), "--:|".repeat(self.rows[0].len() - self.names)),
        );
        lines.concat()
    }
}
