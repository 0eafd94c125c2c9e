//! Transactional ids, their current transactions, and aborting one.

use std::collections::HashMap;

use futures_util::future::join_all;
use ottla_admin::transactions::{self, Listed, ONGOING};
use ottla_admin::units;
use ottla_admin::utc::Timestamp;
use ottla_client::admin::{TransactionDescription, TransactionFilter};

use crate::controls::form::Form;
use crate::controls::table::Column::{Id, Number, Text};
use crate::controls::table::List;
use crate::fingerprint::Fingerprint;
use crate::ui::blocks::{Empty, Figures};
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{Button, Page, TRANSACTIONS};
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

/// The most open transactions whose age a list looks up.
const AGES_MAX: usize = 500;

pub fn url(id: &str, page: &str) -> Url {
    Url::new(&format!("/transaction{page}")).with("id", id)
}

fn state(name: &str) -> Cell {
    let tone = match name {
        ONGOING => Tone::Info,
        "CompleteCommit" => Tone::Good,
        _ if name.starts_with("Prepare") => Tone::Warn,
        _ => Tone::Neutral,
    };
    Cell::badge(name, tone)
}

/// Returns for how many milliseconds the open transactions have been open, as far as that arrives in time.
async fn ages<'a>(visit: &Visit, listed: &'a [Listed]) -> HashMap<&'a str, i64> {
    let mut calls = Vec::new();
    for open in listed.iter().filter(|it| it.transaction.state == ONGOING).take(AGES_MAX) {
        let id = open.transaction.transactional_id.as_str();
        calls.push(async move {
            let described = visit.admin().describe_transaction(id);
            let found = tokio::time::timeout(visit.detail_timeout(), described).await.ok()?.ok()?;
            Some((id, age(&found)?))
        });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

fn age(transaction: &TransactionDescription) -> Option<i64> {
    let is_open = transaction.transaction_state.as_str() == ONGOING;
    is_open.then(|| (Timestamp::now().0 - transaction.transaction_start_time_ms).max(0))
}

pub async fn list(visit: &Visit) -> Outcome {
    let states = if visit.params.get("show") == "open" { vec![ONGOING.to_owned()] } else { Vec::new() };
    let listed =
        transactions::list(visit.admin(), &TransactionFilter { states, ..Default::default() }).await?;
    let ages = ages(visit, &listed).await;
    let rows = listed.iter().map(|listed| {
        let id = &listed.transaction.transactional_id;
        vec![
            Cell::link(id, url(id, "")),
            state(&listed.transaction.state),
            Cell::id(listed.transaction.producer_id.0),
            Cell::id(i64::from(listed.coordinator.0)),
            Cell::number(ages.get(id.as_str()).copied(), units::period),
        ]
    });
    let columns = [
        Text("Transactional id"),
        Text("State"),
        Number("Producer id"),
        Number("Coordinator"),
        Number("Open for"),
    ];
    let list =
        List::new(visit, "transactional id", &columns).filters(visit, &[("", "All"), ("open", "Open")]);
    let empty =
        Empty::new("transactions", "No transactions", "No transactional producer that you may see has run.");
    Ok(Page::of(TRANSACTIONS).with(list.table(rows.collect(), empty)).into())
}

pub async fn page(visit: &Visit) -> Outcome {
    let id = visit.params.get("id");
    let transaction = visit.admin().describe_transaction(id).await?;
    let age = age(&transaction);
    let figures = Figures::default()
        .with("Open for", Cell::number(age, units::period))
        .with("Timeout", Cell::number(Some(transaction.transaction_timeout_ms.into()), units::period))
        .with("Producer id", Cell::id(transaction.producer_id))
        .with("Producer epoch", Cell::id(i64::from(transaction.producer_epoch)));
    let rows = transactions::partitions(&transaction).into_iter();
    let rows = rows
        .map(|of| vec![Cell::link(&of.topic, Url::topic(&of.topic, "")), Cell::id(i64::from(of.partition))]);
    let empty =
        Empty::new("transactions", "No partitions", "No transaction of this id is open in any partition.");
    let partitions =
        List::new(visit, "partition", &[Text("Topic"), Id("Partition")]).table(rows.collect(), empty);
    let page = Page::under(TRANSACTIONS, id).summary(state(&transaction.transaction_state));
    let page = if age.is_some() { page.button(Button::Danger, "Abort", url(id, "/abort")) } else { page };
    Ok(page.with(figures).with(partitions).into())
}

pub async fn abort(visit: &Visit) -> Outcome {
    let id = visit.params.get("id");
    // Fencing would create an id that does not exist.
    let transaction = visit.admin().describe_transaction(id).await?;
    let change = async {
        visit.admin().fence_producer(id).await?;
        Reply::done(url(id, ""), format!("Fenced the producer of {id}, which aborts its open transaction."))
    };
    let form = Form::new(visit, "Abort and fence", url(id, ""))
        .dangerous()
        .hidden("basis", Fingerprint::basis(visit, (transaction.producer_id, transaction.producer_epoch))?)
        .text("This aborts the open transaction and fences its producer, which must then be restarted.")
        .fact("Transactional id", Cell::code(id))
        .fact("State", state(&transaction.transaction_state))
        .keep(&["id"]);
    form.submit(Page::under(TRANSACTIONS, "Abort the transaction").crumb(id, url(id, "")), change).await
}
