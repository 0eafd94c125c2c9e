//! Renders a page for one visit, with its user, notice and health warning.

use askama::Template;

use crate::ui::blocks::Notice;
use crate::ui::page::{Button, Link, OVERVIEW, Page, SECTIONS, Section};
use crate::visit::Visit;
use crate::{assets, health};

#[derive(Template)]
#[template(path = "page.html")]
struct Layout<'a> {
    page: &'a Page,
    /// Each section, and whether it is the current one.
    sections: Vec<(Section, bool)>,
    buttons: Vec<&'a Link>,
    version: u64,
    cluster: String,
    cluster_name: &'a str,
    user: &'a str,
    token: &'a str,
    notice: &'a str,
    warning: Option<Notice>,
    is_read_only: bool,
}

impl Page {
    pub fn render(&self, visit: &Visit) -> String {
        let (session, is_read_only) = (visit.session.as_deref(), visit.is_read_only());
        let buttons = self.buttons.iter().filter(|(kind, _)| *kind == Button::View || !is_read_only);
        let cluster = session.and_then(|session| session.admin.client().metadata().cluster_id.clone());
        let layout = Layout {
            page: self,
            sections: SECTIONS.map(|section| (section, Some(section) == self.section)).into(),
            buttons: buttons.map(|(_, link)| link).collect(),
            version: *assets::VERSION,
            cluster: cluster.as_deref().unwrap_or_default().to_owned(),
            cluster_name: session.and(visit.console.config.cluster_name.as_deref()).unwrap_or_default(),
            user: session.and_then(|session| session.user.as_deref()).unwrap_or_default(),
            token: &visit.token,
            notice: &visit.cookies.notice,
            // The overview always shows the status.
            warning: visit.checked.get().filter(|_| visit.path != OVERVIEW.path).and_then(health::warning),
            is_read_only,
        };
        layout.to_string()
    }
}
