//! The fields of a value that a list shows as columns, in the place of the value.

use ottla_admin::decode::{Decoded, Source};
use ottla_admin::filter::{Document, Path};

use crate::ui::text;

/// The most columns.
pub const COLUMNS_MAX: usize = 8;
/// The most characters in a column.
const CHARS_MAX: usize = 200;

/// Returns the text of each field, or `None` for one that is missing.
pub fn read(paths: &[Path], source: &Source<'_>, decoded: &Decoded) -> Vec<Option<String>> {
    let document = paths.first().and_then(|_| Document::of_value(source, decoded));
    paths.iter().map(|path| Some(text::line(&document.as_ref()?.get(path)?.text(), CHARS_MAX))).collect()
}
