//! Finds damage. `listing` finds what is missing, and `repair` replaces both.
//!
//! | Module | Verifies | When |
//! |---|---|---|
//! | [`fetches`] | The batches that a read returns | Unless this process has written or verified them recently |
//! | [`batch_reader`] | Every batch of a range | For a caller that acts on the records, such as a coordinator |
//! | [`uploads`] | A closed segment | While it is copied to the tier |
//! | [`scrub`] | All synced batches, past the page cache | In periodic and requested passes |
//! | [`stored_indexes`] | The three indexes of a segment | During a pass or a rebuild |
//! | `segment::lookups` | An index entry, and the offsets of its batch | Whenever the entry is used |
//! | `segment::transactions` | The checksum of a transaction index | Before its first use, and periodically |
//! | `log::recover` | The batches after the recovery point | After a crash |
//!
//! [`inspection`] has the rules that divide a segment into good batches and [damage](crate::damage), and
//! [`reporting_scan`] applies them to a published segment. A segment keeps its findings in `segment::damage`, and a log
//! in `view::integrity` and `damage::known_gaps`.

pub(crate) mod batch_reader;
pub(crate) mod fetches;
pub(crate) mod index_builder;
pub(crate) mod inspection;
pub(crate) mod reporting_scan;
pub(crate) mod scrub;
pub(crate) mod stored_indexes;
pub(crate) mod uploads;
