//! The notes about records that a query does not see because a transaction is open.

use ottla_admin::withheld::Withheld;

use super::query::Query;
use crate::pages::transactions;
use crate::session::Session;
use crate::ui::blocks::Notice;
use crate::ui::cell::Tone;
use crate::ui::page::Page;
use crate::visit::Visit;

/// Returns what open transactions withhold from a query.
pub async fn find(session: &Session, query: &Query) -> Vec<Withheld> {
    if query.is_uncommitted {
        return Vec::new();
    }
    Withheld::find(&session.admin, &query.partitions, session.detail_timeout()).await
}

/// Adds a notice for each transaction that withholds records from a query.
pub async fn note(visit: &Visit, query: &Query, page: Page) -> Page {
    find(visit.session(), query).await.into_iter().fold(page, |page, withheld| {
        let notice = Notice::new(Tone::Info, withheld.to_string());
        let notice = match &withheld.transactional_id {
            Some(id) => notice.link("Show the transaction", transactions::url(id, "")),
            None => notice.link("Show open transactions", "/transactions?show=open"),
        };
        page.with(notice.link("Include uncommitted", visit.url().with("csrf", "").with("uncommitted", "yes")))
    })
}
