//! The style sheet, the script and the icon, which are compiled into the binary.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::IntoResponse;

use crate::failure::Failure;
use crate::visit::{Outcome, Reply, Visit};

const STYLES: &str = concat!(
    include_str!("../assets/styles/base.css"),
    include_str!("../assets/styles/layout.css"),
    include_str!("../assets/styles/blocks.css"),
    include_str!("../assets/styles/tables.css"),
    include_str!("../assets/styles/forms.css"),
    include_str!("../assets/styles/records.css"),
    include_str!("../assets/styles/schemas.css"),
    include_str!("../assets/styles/narrow.css"),
);

/// The name, content type and content of each file.
const FILES: [(&str, &str, &str); 3] = [
    ("console.css", "text/css; charset=utf-8", STYLES),
    ("console.js", "text/javascript; charset=utf-8", include_str!("../assets/console.js")),
    ("icon.svg", "image/svg+xml", include_str!("../assets/icon.svg")),
];

/// A hash of the files. Pages add it to their URLs, so that browsers can cache them for ever.
pub static VERSION: LazyLock<u64> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    FILES.hash(&mut hasher);
    hasher.finish()
});

pub async fn serve(visit: &Visit) -> Outcome {
    let file = FILES.into_iter().find(|(name, ..)| *name == visit.params.get("name"));
    let (_, content_type, content) = file.ok_or_else(|| Failure::not_found("There is no such file."))?;
    let headers = [(CONTENT_TYPE, content_type), (CACHE_CONTROL, "max-age=31536000, immutable")];
    Ok(Reply::Other((headers, content).into_response()))
}
