//! Tables, and lists: tables that are searched, sorted and paged by the query parameters `q`, `sort` and `page`.

use askama::Template;
use ottla_admin::units;

use crate::ui::blocks::Empty;
use crate::ui::cell::{Cell, Key};
use crate::ui::url::Url;
use crate::visit::Visit;

/// The rows of one page of a list.
pub const ROWS_PER_PAGE: usize = 50;

#[derive(Clone, Copy)]
pub enum Column {
    Text(&'static str),
    /// Aligned right, and sorted in descending order first.
    Number(&'static str),
    /// A number that identifies its row: aligned left, and sorted in ascending order first.
    Id(&'static str),
    /// Links to forms, which a read-only console omits.
    Actions,
}

impl Column {
    fn label(self) -> &'static str {
        match self {
            Self::Text(label) | Self::Number(label) | Self::Id(label) => label,
            Self::Actions => "",
        }
    }

    fn class(self) -> &'static str {
        match self {
            Self::Text(_) => "text",
            Self::Number(_) => "number",
            Self::Id(_) => "id",
            Self::Actions => "actions",
        }
    }
}

struct Header {
    label: &'static str,
    class: &'static str,
    /// The link that sorts by this column, if the table is a list.
    href: String,
    /// The value of `aria-sort`, if the list is sorted by this column.
    order: &'static str,
}

struct Pager {
    summary: String,
    previous: String,
    next: String,
}

/// The search field of a list, with the other parameters that it keeps.
struct Search {
    path: String,
    text: String,
    noun: &'static str,
    kept: Vec<(String, String)>,
}

/// A link that narrows a list.
struct Filter {
    label: &'static str,
    href: String,
    is_current: bool,
}

#[derive(Template)]
#[template(path = "table.html")]
pub struct Table {
    id: &'static str,
    title: String,
    headers: Vec<Header>,
    rows: Vec<Vec<Cell>>,
    search: Option<Search>,
    filters: Vec<Filter>,
    /// Links to forms that concern all rows.
    changes: Vec<(&'static str, String)>,
    pager: Option<Pager>,
    /// Shown instead of an empty table.
    empty: Option<Empty>,
}

impl Table {
    /// Returns a table that shows all its rows in the given order.
    pub fn new(id: &'static str, title: impl Into<String>, columns: &[Column], rows: Vec<Vec<Cell>>) -> Self {
        let header =
            |it: &Column| Header { label: it.label(), class: it.class(), href: String::new(), order: "" };
        let headers = columns.iter().map(header).collect();
        Self {
            id,
            title: title.into(),
            headers,
            rows,
            search: None,
            filters: Vec::new(),
            changes: Vec::new(),
            pager: None,
            empty: None,
        }
    }

    /// Returns a table of at most `rows_max` rows, which says so if there are more.
    pub fn capped(
        id: &'static str,
        title: &str,
        columns: &[Column],
        rows: impl ExactSizeIterator<Item = Vec<Cell>>,
        rows_max: usize,
    ) -> Self {
        let title = match rows.len() {
            all if all > rows_max => format!("{title}: the first {rows_max} of {}", units::count(all as i64)),
            _ => title.to_owned(),
        };
        Self::new(id, title, columns, rows.take(rows_max).collect())
    }

    /// Adds a link to a form above the rows, unless the console is read-only.
    pub fn change(mut self, visit: &Visit, label: &'static str, href: impl Into<String>) -> Self {
        self.changes.extend((!visit.is_read_only()).then(|| (label, href.into())));
        self
    }

    /// Shows `empty` in the place of a table without rows.
    pub fn or_empty(self, empty: Empty) -> Self {
        Self { empty: self.rows.is_empty().then_some(empty), ..self }
    }

    pub fn title(self, title: &str) -> Self {
        Self { title: title.to_owned(), ..self }
    }

    /// Pairs each cell of a row with the header of its column, whose label a narrow window shows in the cell.
    fn cells<'a>(&'a self, row: &'a [Cell]) -> impl Iterator<Item = (&'a Header, &'a Cell)> {
        self.headers.iter().zip(row)
    }
}

/// The state of a list while its rows are being collected.
pub struct List {
    /// The name of one row, such as `topic`.
    noun: &'static str,
    columns: Vec<Column>,
    url: Url,
    text: String,
    /// The search text in lower case.
    needle: String,
    /// The column by which the rows are sorted; `None` keeps their order.
    sort: Option<usize>,
    is_sort_chosen: bool,
    is_descending: bool,
    page: usize,
    filters: Vec<Filter>,
    /// The number of matching rows, once they have been cut to one page.
    total: Option<usize>,
}

impl List {
    /// Reads the parameters of a list. It is sorted by its first column unless they say otherwise.
    pub fn new(visit: &Visit, noun: &'static str, columns: &[Column]) -> Self {
        let is_shown = |column: &&Column| !(matches!(column, Column::Actions) && visit.is_read_only());
        let columns: Vec<_> = columns.iter().filter(is_shown).copied().collect();
        let (text, sort) = (visit.params.get("q").trim().to_owned(), visit.params.get("sort"));
        let label = sort.trim_start_matches('-');
        let at = columns.iter().position(|it| !label.is_empty() && it.label().eq_ignore_ascii_case(label));
        Self {
            noun,
            columns,
            url: visit.url().with("page", ""),
            needle: text.to_lowercase(),
            text,
            sort: at.or(Some(0)),
            is_sort_chosen: at.is_some(),
            is_descending: at.is_some() && sort.starts_with('-'),
            page: visit.params.get("page").parse::<usize>().unwrap_or(1).max(1) - 1,
            filters: Vec::new(),
            total: None,
        }
    }

    /// Keeps the order of the rows, unless the parameters choose a column.
    pub fn in_given_order(self) -> Self {
        Self { sort: self.sort.filter(|_| self.is_sort_chosen), ..self }
    }

    /// Offers links that set the parameter `show` to one of these values. The first is the default.
    pub fn filters(mut self, visit: &Visit, choices: &[(&str, &'static str)]) -> Self {
        let filter = |(value, label): &(&str, &'static str)| Filter {
            label,
            href: self.url.clone().with("show", value).into(),
            is_current: visit.params.get("show") == *value,
        };
        self.filters = choices.iter().map(filter).collect();
        self
    }

    /// Returns the label of the column by which the list is sorted.
    pub fn sorted_by(&self) -> &'static str {
        self.sort.map_or("", |at| self.columns[at].label())
    }

    pub fn matches(&self, text: &str) -> bool {
        self.needle.is_empty() || text.to_lowercase().contains(&self.needle)
    }

    /// Sorts the items that match the search, and keeps those of the current page. A caller that can do this from cheap
    /// keys needs the details of one page only. Items with equal keys keep their order.
    pub fn cut<T>(&mut self, items: &mut Vec<T>, key: impl Fn(&T) -> Key) {
        match self.is_descending {
            true => items.sort_by_cached_key(|item| std::cmp::Reverse(key(item))),
            false => items.sort_by_cached_key(key),
        }
        self.page = self.page.min(items.len().saturating_sub(1) / ROWS_PER_PAGE);
        self.total = Some(items.len());
        items.drain(..self.page * ROWS_PER_PAGE);
        items.truncate(ROWS_PER_PAGE);
    }

    /// Returns the table. Unless they have been [cut](Self::cut), the rows are searched, sorted and paged here. `empty`
    /// is shown if there are no rows even without a search.
    pub fn table(mut self, mut rows: Vec<Vec<Cell>>, empty: Empty) -> Table {
        if self.total.is_none() {
            rows.retain(|row| {
                self.needle.is_empty() || row.iter().any(|cell| self.matches(&cell.searched()))
            });
            let sort = self.sort;
            self.cut(&mut rows, |row| sort.and_then(|at| row.get(at)).map(Cell::key).unwrap_or_default());
        }
        let is_narrowed = !self.needle.is_empty() || self.filters.first().is_some_and(|all| !all.is_current);
        let no_match = || {
            Empty::new(
                "search",
                "Nothing matches",
                &format!("No {} matches the search or the filter.", self.noun),
            )
        };
        let empty = rows.is_empty().then(|| if is_narrowed { no_match() } else { empty });
        let (total, first) = (self.total.unwrap_or(0), self.page * ROWS_PER_PAGE);
        let page = |exists: bool, number: usize| {
            if exists { self.url.clone().with("page", number).into() } else { String::new() }
        };
        let all = units::plural(total, self.noun);
        let [from, to] = [first + 1, first + rows.len()].map(|number| units::count(number as i64));
        let pager = Pager {
            summary: if total > ROWS_PER_PAGE { format!("{from}–{to} of {all}") } else { all },
            previous: page(self.page > 0, self.page),
            next: page(first + rows.len() < total, self.page + 2),
        };
        let kept = self.url.clone().with("q", "").query;
        Table {
            id: "list",
            title: String::new(),
            headers: (0..self.columns.len()).map(|at| self.header(at)).collect(),
            pager: (total > 0).then_some(pager),
            rows,
            search: Some(Search { path: self.url.path().to_owned(), text: self.text, noun: self.noun, kept }),
            filters: self.filters,
            changes: Vec::new(),
            empty,
        }
    }

    fn header(&self, at: usize) -> Header {
        let column = self.columns[at];
        let (order, descends_next) = match (Some(at) == self.sort, self.is_descending) {
            (true, true) => ("descending", false),
            (true, false) => ("ascending", true),
            (false, _) => ("", matches!(column, Column::Number(_))),
        };
        let sort = format!("{}{}", if descends_next { "-" } else { "" }, column.label().to_lowercase());
        let href = if column.label().is_empty() {
            String::new()
        } else {
            self.url.clone().with("sort", sort).into()
        };
        Header { label: column.label(), class: column.class(), href, order }
    }
}
