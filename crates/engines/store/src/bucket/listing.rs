//! Removes the keys of other programs from a page of a list, before `object_store` parses it.
//!
//! That crate fails a whole page for one key that is no valid path, such as `a//b`, and lists the folder marker `a/`
//! as `a`. A store can neither write nor read such a key, so the object belongs to another program.

use bytes::Bytes;

use crate::cloud::Cloud;
use crate::location::parse_key;

/// Marks a request whose response is a page of a list.
#[derive(Clone, Copy)]
pub(super) struct Listing(pub Cloud);

impl Listing {
    /// Returns `page` without the entries whose keys are invalid. Keeps what it cannot parse, for the client to report.
    pub fn without_foreign_keys(self, page: Bytes) -> Bytes {
        let ([entry_start, entry_end], [key_start, key_end]) = match self.0 {
            Cloud::S3 | Cloud::Gcs => (["<Contents>", "</Contents>"], ["<Key>", "</Key>"]),
            Cloud::Azure => (["<Blob>", "</Blob>"], ["<Name>", "</Name>"]),
        };
        let Ok(text) = str::from_utf8(&page) else { return page };
        // XML escapes each `<` in a key, so a search finds only tags.
        let kept = text.split_inclusive(entry_end).map(|piece| {
            let Some((before, entry)) = piece.split_once(entry_start).filter(|_| piece.ends_with(entry_end))
            else {
                return piece;
            };
            let key = entry.split_once(key_start).and_then(|(_, rest)| rest.split_once(key_end));
            match key {
                Some((key, _)) if parse_key(&resolve_characters(key)).is_err() => before,
                _ => piece,
            }
        });
        kept.collect::<String>().into()
    }
}

/// Replaces references such as `&#13;`. The named ones, such as `&amp;`, do not affect whether a key is valid.
fn resolve_characters(text: &str) -> String {
    let resolve = |reference: &str| {
        let (number, rest) = reference.split_once(';')?;
        let code =
            number.strip_prefix('x').map_or_else(|| number.parse(), |hex| u32::from_str_radix(hex, 16));
        Some(format!("{}{rest}", char::from_u32(code.ok()?)?))
    };
    let mut pieces = text.split("&#");
    let start = pieces.next().unwrap_or_default().to_owned();
    pieces.fold(start, |text, piece| text + &resolve(piece).unwrap_or_else(|| format!("&#{piece}")))
}
