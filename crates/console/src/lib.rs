//! The web console: pages that are rendered on the server, for Ottla and Apache Kafka alike.
//!
//! The console is an ordinary client of the cluster and has no rights of its own. [`router`] returns its routes, and
//! the caller serves them. It opens no connection and starts no task before the first request.
//!
//! | module | job |
//! |---|---|
//! | `routes` | one row per path: its access rule and its handler |
//! | `guard` | the checks before every handler: host, session, CSRF token and read-only mode |
//! | `pages`, `records` | the handlers |
//! | `controls`, `layout` | the forms, the tables and the frame of a page, which depend on the visit |
//! | `ui` | the other parts of a page. Their templates escape all text, and no handler writes HTML |
//! | `console` | the shared state, and the budgets of memory and processor time |
//! | `registry` | the calls to the schema registry |
//! | `health` | the health check behind every page |
//! | `session`, `history`, `sampling` | one client per login, and the samples that it takes for the charts |

#![warn(missing_docs)]

mod assets;
mod config;
mod console;
mod controls;
mod failure;
mod fingerprint;
mod guard;
mod health;
mod history;
mod layout;
mod live;
mod load;
mod login;
mod pages;
mod records;
mod registry;
mod routes;
mod sampling;
mod session;
mod ui;
mod visit;

pub use config::{CallerAddresses, ConsoleConfig, Identity, Limits, MECHANISMS, Mode, VisitorRegistry};
pub use routes::router;

/// The private items that this crate's tests use.
#[doc(hidden)]
pub mod internals {
    pub use crate::history::sample::Sample;
    pub use crate::history::{History, POINTS_MAX, SERIES_MAX, Subject};
    pub use crate::records::content::Content;
    pub use crate::records::view::Format;
    pub use crate::ui::chart::{Chart, Unit};
    pub use crate::ui::code::{Difference, LINES_MAX};
}
