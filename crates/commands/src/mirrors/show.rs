//! `ottla mirrors list` and `describe`. An unknown lag is `null`, and `-` in a table.

use anyhow::Result;
use ottla_metadata::configs::mirrors::STATUS_PREFIX;
use ottla_mirror::configs::{BOOTSTRAP_SERVERS, SOURCE_CLUSTER_ID};
use ottla_mirror::{Mirror, MirrorState, Partition};
use serde_json::{Map, Value};

use crate::escape;
use crate::table::{Format, Severity, Table, print_json};

fn seconds(ms: Option<i64>) -> Value {
    ms.map(|ms| ms as f64 / 1e3).into()
}

pub fn list(mirrors: &[Mirror], format: Format) -> Result<()> {
    let mut table = Table::new(&[
        "mirror",
        "source",
        "source_cluster_id",
        "topics",
        "states",
        "failed_partitions",
        "lag",
        "lag_seconds",
    ]);
    for mirror in mirrors {
        let ((lag, lag_ms), failed) = (mirror.lag(), mirror.partitions().filter(|it| it.is_failed).count());
        table.row([
            mirror.name.as_str().into(),
            mirror.get(BOOTSTRAP_SERVERS).into(),
            mirror.get(SOURCE_CLUSTER_ID).into(),
            mirror.topics.len().into(),
            mirror.state_counts().into_keys().map(MirrorState::name).collect(),
            failed.into(),
            lag.into(),
            seconds(lag_ms),
        ]);
        table.mark_if(!mirror.findings().is_empty(), Severity::Warning);
        table.mark_if(failed > 0, Severity::Error);
    }
    if format == Format::Table {
        table.print_or(format, "this cluster has no mirrors")?;
        for Mirror { name, .. } in mirrors.iter().filter(|mirror| !mirror.findings().is_empty()) {
            note!("mirror {name} has warnings; `ottla mirrors describe {name}` shows them");
        }
        return Ok(());
    }
    let mut rows = table.to_json();
    for (row, mirror) in rows.as_array_mut().into_iter().flatten().zip(mirrors) {
        let configs = mirror.configs.iter().filter(|(key, _)| !key.starts_with(STATUS_PREFIX));
        row["configs"] =
            Map::from_iter(configs.map(|(key, value)| (key.clone(), value.clone().into()))).into();
        row["warnings"] = mirror.findings().into();
    }
    print_json(&rows)
}

pub fn describe(mirror: &Mirror, is_shown: impl Fn(&Partition) -> bool, format: Format) -> Result<()> {
    let mut table = Table::new(&[
        "mirror",
        "topic",
        "partition",
        "source_offset",
        "destination_offset",
        "lag",
        "lag_seconds",
        "state",
        "error",
    ]);
    for it in mirror.partitions().filter(is_shown) {
        table.row([
            mirror.name.as_str().into(),
            (&*it.of.topic).into(),
            it.of.partition.into(),
            it.source_offset.into(),
            it.destination_offset.into(),
            it.lag.into(),
            seconds(it.lag_ms),
            it.state().into(),
            it.error.as_deref().into(),
        ]);
        table.mark_if(it.lag.is_none() && it.topic_state.is_read_only(), Severity::Warning);
        table.mark_if(it.is_failed, Severity::Error);
    }
    let reason = match mirror.topics.is_empty() {
        true => format!("mirror {0} has no topics; `ottla mirrors start {0}` adds them", mirror.name),
        false => "no partition has failed".to_owned(),
    };
    table.print_or(format, &reason)?;
    for finding in mirror.findings() {
        match format {
            Format::Table => println!("\n{}", escape::line(&finding)),
            Format::Json => warning!("{finding}"),
        }
    }
    Ok(())
}
