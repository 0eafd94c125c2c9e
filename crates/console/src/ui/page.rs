//! A whole page: the navigation, a heading with buttons and tabs, and the blocks below it.

use askama::Template;
use axum::http::StatusCode;

use super::cell::Cell;

/// An entry of the navigation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Section {
    /// The heading that precedes this entry, if it starts a group.
    pub(crate) group: &'static str,
    pub(crate) label: &'static str,
    pub(crate) path: &'static str,
    pub(crate) icon: &'static str,
}

const fn section(
    group: &'static str,
    label: &'static str,
    path: &'static str,
    icon: &'static str,
) -> Section {
    Section { group, label, path, icon }
}

pub const OVERVIEW: Section = section("", "Overview", "/", "overview");
pub const TOPICS: Section = section("", "Topics", "/topics", "topics");
pub const SCHEMAS: Section = section("", "Schemas", "/schemas", "schemas");
pub const GROUPS: Section = section("", "Groups", "/groups", "groups");
pub const TRANSACTIONS: Section = section("", "Transactions", "/transactions", "transactions");
pub const CLIENTS: Section = section("", "Clients", "/clients", "clients");
pub const BROKERS: Section = section("Cluster", "Brokers", "/brokers", "brokers");
pub const BALANCER: Section = section("", "Balancer", "/balancer", "balancer");
pub const REASSIGNMENTS: Section = section("", "Reassignments", "/reassignments", "reassignments");
pub const MIRRORS: Section = section("", "Mirrors", "/mirrors", "mirrors");
pub const EVENTS: Section = section("", "Events", "/events", "events");
pub const ACLS: Section = section("Security", "ACLs", "/acls", "lock");
pub const USERS: Section = section("", "Users", "/users", "user");
pub const QUOTAS: Section = section("", "Quotas", "/quotas", "quotas");
pub(crate) const SECTIONS: [Section; 14] = [
    OVERVIEW,
    TOPICS,
    SCHEMAS,
    GROUPS,
    TRANSACTIONS,
    CLIENTS,
    BROKERS,
    BALANCER,
    REASSIGNMENTS,
    MIRRORS,
    EVENTS,
    ACLS,
    USERS,
    QUOTAS,
];

impl Section {
    /// Returns the section to which a path belongs.
    pub fn of(path: &str) -> Self {
        let mut others = SECTIONS.into_iter().skip(1);
        others.find(|section| path.contains(section.path[1..].trim_end_matches('s'))).unwrap_or(OVERVIEW)
    }
}

/// How a link in the heading is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Button {
    /// Leads to a page that changes nothing.
    View,
    /// Leads to a form for a change. A read-only console omits this and the following kinds.
    Change,
    Primary,
    Danger,
}

pub(crate) struct Link {
    pub(crate) label: String,
    pub(crate) href: String,
    pub(crate) class: &'static str,
}

pub struct Page {
    pub status: StatusCode,
    /// `None` for a page without navigation.
    pub(crate) section: Option<Section>,
    pub(crate) title: String,
    pub(crate) has_heading: bool,
    pub(crate) crumbs: Vec<Link>,
    pub(crate) summary: Vec<Cell>,
    pub(crate) buttons: Vec<(Button, Link)>,
    pub(crate) tabs: Vec<Link>,
    /// Rendered templates.
    pub(crate) blocks: Vec<String>,
    pub(crate) is_live: bool,
}

impl Page {
    /// Returns a page without navigation, for a visitor who has not logged in.
    pub fn bare(title: &str) -> Self {
        let (crumbs, summary, buttons, tabs, blocks, is_live) = Default::default();
        let (status, title) = (StatusCode::OK, title.to_owned());
        Self {
            status,
            section: None,
            title,
            has_heading: false,
            crumbs,
            summary,
            buttons,
            tabs,
            blocks,
            is_live,
        }
    }

    /// Returns a page whose title appears only in the browser's tab.
    pub fn untitled(section: Section, title: &str) -> Self {
        Self { section: Some(section), ..Self::bare(title) }
    }

    /// Returns the first page of a section.
    pub fn of(section: Section) -> Self {
        Self { has_heading: true, ..Self::untitled(section, section.label) }
    }

    /// Returns a page below the first one of a section.
    pub fn under(section: Section, title: &str) -> Self {
        Self { title: title.to_owned(), ..Self::of(section) }.crumb(section.label, section.path)
    }

    pub fn crumb(mut self, label: &str, href: impl Into<String>) -> Self {
        self.crumbs.push(Link { label: label.to_owned(), href: href.into(), class: "" });
        self
    }

    /// Adds a short fact below the title.
    pub fn summary(mut self, cell: Cell) -> Self {
        self.summary.push(cell);
        self
    }

    pub fn button(mut self, kind: Button, label: &str, href: impl Into<String>) -> Self {
        let class = match kind {
            Button::View | Button::Change => "",
            Button::Primary => "primary",
            Button::Danger => "risky",
        };
        self.buttons.push((kind, Link { label: label.to_owned(), href: href.into(), class }));
        self
    }

    pub fn tab(mut self, label: &str, href: impl Into<String>, is_current: bool) -> Self {
        self.tabs.push(Link {
            label: label.to_owned(),
            href: href.into(),
            class: if is_current { "current" } else { "" },
        });
        self
    }

    /// Adds a block. Only templates are accepted, so all text in it is escaped.
    pub fn with(mut self, block: impl Template) -> Self {
        self.blocks.push(block.to_string());
        self
    }

    /// Makes the browser reload the figures, charts and tables of the page after each sample.
    pub fn live(self) -> Self {
        Self { is_live: true, ..self }
    }

    pub fn status(self, status: StatusCode) -> Self {
        Self { status, ..self }
    }
}
