//! Mirrors with their states, lags and errors. Only `ottla mirrors` changes them.

use std::collections::BTreeMap;

use ottla_admin::mirror_topics::read_only_topics;
use ottla_admin::units;
use ottla_mirror::configs::{BOOTSTRAP_SERVERS, SOURCE_CLUSTER_ID};
use ottla_mirror::status::Finding;
use ottla_mirror::{Mirror, MirrorState, some_of};

use crate::controls::table::Column::{Id, Number, Text};
use crate::controls::table::List;
use crate::failure::Failure;
use crate::ui::blocks::{Empty, Figures, Notes, Notice};
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::{MIRRORS, Page};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

/// The most different errors of partitions on a page.
const ERRORS_MAX: usize = 10;

fn url(name: &str) -> Url {
    Url::new("/mirror").with("name", name)
}

fn tone(state: MirrorState) -> Tone {
    match state {
        MirrorState::Mirroring => Tone::Good,
        MirrorState::LogAlignment | MirrorState::Stopping => Tone::Info,
        MirrorState::Paused => Tone::Warn,
        MirrorState::Stopped => Tone::Neutral,
    }
}

/// Converts a state such as `LOG_ALIGNMENT` to `log alignment`.
fn words(state: &str) -> String {
    state.to_lowercase().replace('_', " ")
}

fn capitalized(state: &str) -> String {
    format!("{}{}", &state[..1], words(&state[1..]))
}

fn states(mirror: &Mirror) -> Cell {
    let cell = mirror.state_counts().into_iter().fold(Cell::default(), |cell, (state, count)| {
        cell.and_badge(format!("{count} {}", words(state.name())), tone(state))
    });
    if mirror.topics.is_empty() { Cell::muted("No topics") } else { cell }
}

/// Returns a lag, which is unknown rather than zero while a topic is read-only.
fn lag(value: Option<i64>, is_active: bool, format: fn(i64) -> String) -> Cell {
    match value {
        None if is_active => Cell::muted("Unknown").sorted_as(Default::default()),
        value => Cell::number(value, format),
    }
}

fn lags(mirror: &Mirror) -> [Cell; 2] {
    let ((records, ms), is_active) = (mirror.lag(), mirror.topics.values().any(|it| it.state.is_read_only()));
    [lag(records, is_active, units::count), lag(ms, is_active, period)]
}

fn period(ms: i64) -> String {
    if ms == 0 { "0 s".to_owned() } else { units::period(ms) }
}

fn failed_count(mirror: &Mirror) -> usize {
    mirror.partitions().filter(|partition| partition.is_failed).count()
}

pub async fn list(visit: &Visit) -> Outcome {
    visit.admin().metadata().await?;
    let mirrors = Mirror::list(visit.admin()).await?;
    let rows = mirrors.iter().map(|mirror| {
        let mut problems = match failed_count(mirror) {
            0 => Cell::default(),
            count => Cell::badge(units::plural(count, "failed partition"), Tone::Bad),
        };
        match mirror.findings().len() {
            _ if mirror.finding(Finding::Source).is_some() => {
                problems = problems.and_badge("Source unavailable", Tone::Bad)
            }
            0 => {}
            count => problems = problems.and_badge(units::plural(count, "warning"), Tone::Warn),
        }
        let (name, source) = (&mirror.name, Cell::code(mirror.get(BOOTSTRAP_SERVERS).unwrap_or_default()));
        let [records, time] = lags(mirror);
        vec![Cell::link(name, url(name)), source, states(mirror), records, time, problems]
    });
    let columns = [
        Text("Mirror"),
        Text("Source"),
        Text("Topics"),
        Number("Lag"),
        Number("Behind by"),
        Text("Problems"),
    ];
    let text = "A mirror copies topics from another Kafka cluster at the same offsets. Add one with ottla mirrors create.";
    let table =
        List::new(visit, "mirror", &columns).table(rows.collect(), Empty::new("mirrors", "No mirrors", text));
    Ok(Page::of(MIRRORS).with(table).live().into())
}

/// Returns the errors of the partitions, each once, and the findings of the sync.
fn problems(mirror: &Mirror) -> Option<Notice> {
    let mut errors = BTreeMap::<_, Vec<_>>::new();
    for partition in mirror.partitions() {
        if let Some(error) = partition.error {
            errors.entry((!partition.is_failed, error)).or_default().push(partition.of);
        }
    }
    let more = errors.len().saturating_sub(ERRORS_MAX);
    let errors = errors.into_iter().take(ERRORS_MAX);
    let mut lines: Vec<_> = errors.map(|((_, error), all)| format!("in {}: {error}", some_of(all))).collect();
    lines.extend(
        (more > 0).then(|| format!("`ottla mirrors describe` shows {}", units::plural(more, "more error"))),
    );
    lines.extend(mirror.findings());
    let is_bad = failed_count(mirror) > 0 || mirror.finding(Finding::Source).is_some();
    let tone = if is_bad { Tone::Bad } else { Tone::Warn };
    (!lines.is_empty()).then(|| Notice::new(tone, "Not everything is mirrored").sentences(lines))
}

pub async fn page(visit: &Visit) -> Outcome {
    visit.admin().metadata().await?;
    let mirror = match Mirror::fetch(visit.admin(), visit.params.required("name", "Mirror")?).await {
        Err(ottla_admin::Error::UnknownMirror(_)) => {
            return Err(Failure::not_found("There is no such mirror."));
        }
        mirror => mirror?,
    };
    let mut page = Page::under(MIRRORS, &mirror.name).summary(states(&mirror));
    for (label, key) in [("From", BOOTSTRAP_SERVERS), ("Cluster", SOURCE_CLUSTER_ID)] {
        page = page.summary(Cell::text(format!("{label} {}", mirror.get(key).unwrap_or("unknown"))));
    }
    let [records, time] = lags(&mirror);
    let figures = Figures::default()
        .with("Topics", Cell::count(mirror.topics.len() as i64))
        .with("Lag in records", records)
        .with("Behind by", time)
        .alarm("Failed partitions", failed_count(&mirror), Tone::Bad);
    let shows_all = visit.params.get("show") != "failed";
    let rows = mirror.partitions().filter(|it| shows_all || it.is_failed).map(|it| {
        let is_active = it.topic_state.is_read_only();
        vec![
            Cell::link(&it.of.topic, Url::topic(&it.of.topic, "")),
            Cell::id(i64::from(it.of.partition)),
            Cell::badge(capitalized(it.state()), if it.is_failed { Tone::Bad } else { tone(it.topic_state) }),
            Cell::count(it.source_offset),
            Cell::count(it.destination_offset),
            lag(it.lag, is_active, units::count),
            lag(it.lag_ms, is_active, period),
        ]
    });
    let columns = [
        Text("Topic"),
        Id("Partition"),
        Text("State"),
        Number("Source offset"),
        Number("Local offset"),
        Number("Lag"),
        Number("Behind by"),
    ];
    let empty = match shows_all {
        true => Empty::new("mirrors", "No topics", "Choose the topics to copy with ottla mirrors start."),
        false => Empty::new("check", "No failed partitions", "No partition waits for an operator."),
    };
    let list = List::new(visit, "partition", &columns).filters(visit, &[("", "All"), ("failed", "Failed")]);
    Ok(page
        .with(Notes::of(problems(&mirror)))
        .with(figures)
        .with(list.table(rows.collect(), empty))
        .live()
        .into())
}

/// Returns the notice for a topic that only its mirror may write to.
pub async fn topic_notice(visit: &Visit, topic: &str) -> Option<Notice> {
    let topics = [topic];
    let found = tokio::time::timeout(visit.detail_timeout(), read_only_topics(visit.admin(), &topics)).await;
    let (mirror, state) = found.ok()?.ok()?.remove(topic)?;
    let text = format!(
        "Mirror {mirror} copies it from another cluster ({state}). It accepts writes once it is stopped."
    );
    Some(
        Notice::new(Tone::Info, "This mirror topic is read-only")
            .lines([text])
            .link("Show the mirror", url(&mirror)),
    )
}
