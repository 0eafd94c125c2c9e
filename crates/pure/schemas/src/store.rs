//! The state of a schema registry, which is a function of the records in its topic.
//!
//! [`Catalog::replay`] applies a record and never validates it, because compaction leaves deletions without their
//! predecessors and references before their targets. A request that changes something returns an [`Outcome`]: the
//! records to append, and the response for when they are committed. `docs/formats/schemas.md` describes the records.
//!
//! | module | job |
//! |---|---|
//! | `subject`, `definition`, `settings`, `error` | the values of the API |
//! | `record` | the keys and values of the topic |
//! | `stored` | a schema with its id, and the cache of parsed ones |
//! | `catalog` | the state, and its lookups |
//! | `parsing` | resolves references, and parses a schema on first use |
//! | `register`, `compatibility`, `delete`, `configure` | the requests |

mod catalog;
mod compatibility;
mod configure;
mod definition;
mod delete;
mod error;
mod parsing;
mod record;
mod register;
mod settings;
mod stored;
mod subject;
#[cfg(test)]
mod tests;

pub use catalog::{Catalog, Deleted, Outcome, Selector, Version};
pub use compatibility::Against;
pub use configure::Force;
pub use definition::{Definition, Reference};
pub use delete::Deletion;
pub use error::{Code, StoreError};
pub use parsing::Imports;
pub use record::{BARRIER_KEY, Record, Unreadable};
pub use register::{Normalize, Registration};
pub use settings::{Config, Level, Mode};
pub use stored::StoredSchema;
pub use subject::{DEFAULT_CONTEXT, Subject};
