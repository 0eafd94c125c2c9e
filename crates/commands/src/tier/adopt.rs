//! `ottla tier adopt`: writes the cluster's marker into the store that one broker is configured with.

use anyhow::{Result, anyhow, bail};
use ottla_admin::selection;
use ottla_client::{Admin, Error, Target};
use ottla_model::NodeId;
use ottla_protocol::api::adopt_store::AdoptStoreRequest;
use ottla_protocol::api::describe_tiering::DescribeTieringRequest;

use crate::confirm::Consent;
use crate::table::{Format, Table};

#[derive(clap::Args)]
pub struct Args {
    /// The broker whose store to adopt. All brokers with the same store then use it
    #[arg(value_name = "BROKER")]
    broker: i32,
    /// Adopt the store although it lacks segments of this cluster. Their records stay unreadable
    #[arg(long)]
    accept_missing: bool,
    /// Look for the cluster's segments in the store, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    consent: Consent,
}

pub async fn run(admin: &Admin, args: &Args, format: Format) -> Result<()> {
    selection::require_brokers(&*admin.metadata().await?, [args.broker])?;
    let (client, broker) = (admin.client(), NodeId(args.broker));
    let call = async |validate_only| {
        let request = AdoptStoreRequest { validate_only, accept_missing: args.accept_missing };
        let response = client.call_private(Target::Node(broker), request).await?;
        Error::check(response.error_code, response.error_message.as_deref()).map(|()| response)
    };
    let survey = call(true).await.map_err(|error| match error.is_unsupported() {
        true => anyhow!("broker {broker} has no tiered storage, or runs Apache Kafka or an earlier version"),
        false => error.into(),
    })?;
    let describe = DescribeTieringRequest { topics: Some(Vec::new()), problems_only: true };
    let store = client.call_private(Target::Node(broker), describe).await?.store.unwrap_or_default();
    let (checked, found) = (survey.checked_segments, survey.found_segments);
    let mut table = Table::new(&["broker", "location", "checked_segments", "found_segments", "problem"]);
    table.row([
        broker.0.into(),
        store.location.as_str().into(),
        checked.into(),
        found.into(),
        store.outage.as_deref().into(),
    ]);
    table.print(format)?;
    if found < checked && !args.accept_missing {
        bail!(
            "the store has only {found} of the {checked} segments that were looked up. Correct the broker's \
             remote.storage.url or its mount, or copy the objects there. To go without them, pass --accept-missing"
        );
    } else if args.dry_run {
        return Ok(());
    }
    args.consent
        .confirm(&format!("let the brokers copy segments to {}, and delete objects there. Any other copy of this cluster, its source, \
         or a cluster that was restored from it, loses that store", store.location))?;
    call(false).await?;
    note!("adopted {}; give every broker this store", store.location);
    Ok(())
}
