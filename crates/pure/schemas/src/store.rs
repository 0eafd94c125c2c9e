//! The state of a schema registry, which is a function of the records in its topic.
//!
//! [`Catalog::replay`] applies a record and never validates it, because compaction leaves deletions without their
//! predecessors and references before their targets. A request that changes something returns an [`Outcome`]: the
//! records to append, and the response for when they are committed. `docs/formats/schemas.md` describes the records.
//!
//! | module | job |
//! |---|---|
//! | `subject`, `definition`, `settings`, `config`, `request`, `error` | the values of the API |
//! | `attachments` | hashes, compares and merges metadata and rules |
//! | `contract` | checks the metadata and rules of a request |
//! | `record` | the keys and values of the topic |
//! | `stored` | a schema with its id |
//! | `catalog` | the state, and its lookups by name and id |
//! | `parsing` | resolves references, and parses a schema on first use |
//! | `candidate`, `lookup` | a request's schema as it would be stored, and the search for it |
//! | `register`, `compatibility`, `delete`, `configure` | the requests |

mod attachments;
mod candidate;
mod catalog;
mod compatibility;
mod config;
mod configure;
mod contract;
mod definition;
mod delete;
mod error;
mod lookup;
mod parsing;
mod record;
mod register;
mod request;
mod settings;
mod stored;
mod subject;
#[cfg(test)]
mod tests;

pub use catalog::{Catalog, Deleted, Outcome, Selector, Version};
pub use compatibility::Against;
pub use config::{Config, ConfigUpdate};
pub use configure::Depth;
pub use definition::{Definition, Reference};
pub use delete::Deletion;
pub use error::{Code, StoreError};
pub use parsing::Imports;
pub use record::{BARRIER_KEY, Record, Unreadable};
pub use register::{Authority, Plan};
pub use request::{Normalize, Registration, WantedVersion};
pub use settings::{Force, Level, Mode};
pub use stored::StoredSchema;
pub use subject::{DEFAULT_CONTEXT, Subject};
