//! One topic: the heading that its pages share, and its partitions, groups and configs.

use std::collections::HashMap;
use std::sync::Arc;

use futures_util::future::join;
use ottla_admin::load::Rates;
use ottla_admin::reach::Reach;
use ottla_admin::selection;
use ottla_admin::survey::{self, Progress};
use ottla_admin::tiering::{PartitionTier, Tiers};
use ottla_admin::units;
use ottla_client::admin::{ConfigResourceType, OffsetSpec, Resource};
use ottla_client::metadata::{Metadata, PartitionMetadata, TopicMetadata};

use super::topics::{self, Usage};
use super::{delivery, groups, mirrors};
use crate::controls::table::Column::{Actions, Id, Number, Text};
use crate::controls::table::List;
use crate::failure::Failure;
use crate::health;
use crate::history::Subject;
use crate::sampling;
use crate::session::Session;
use crate::ui::blocks::{Empty, Figures};
use crate::ui::cell::{Cell, Key, Tone};
use crate::ui::chart::{Chart, Charts, Unit};
use crate::ui::page::{Button, Page, TOPICS};
use crate::ui::url::Url;
use crate::visit::{Outcome, Visit};

/// The topic that a request names.
pub struct Topic {
    pub metadata: Arc<Metadata>,
    pub name: Arc<str>,
}

impl Topic {
    pub async fn find(visit: &Visit) -> Result<Self, Failure> {
        Self::named(visit, visit.params.required("topic", "Topic")?).await
    }

    pub async fn named(visit: &Visit, name: &str) -> Result<Self, Failure> {
        let metadata = selection::metadata_for(visit.admin(), &[name]).await?;
        Ok(Self { name: selection::topic(&metadata, name)?.name.clone(), metadata })
    }

    pub fn known(&self) -> &TopicMetadata {
        &self.metadata.topics[&self.name]
    }

    pub fn url(&self, page: &str) -> Url {
        Url::topic(&self.name, page)
    }

    pub fn resource(&self) -> Resource {
        Resource { kind: ConfigResourceType::Topic, name: self.name.to_string() }
    }

    /// Returns the heading and the tabs. `current` is the end of the current tab's path.
    pub async fn page(&self, visit: &Visit, current: &str) -> Page {
        let (topic, reach) = (self.known(), visit.reach().await);
        let page = Page::under(TOPICS, &self.name)
            .summary(topics::state(&reach, topic))
            .summary(Cell::text(units::plural(topic.partitions.len(), "partition")))
            .summary(Cell::text(format!("Replication factor {}", topics::replication_factor(topic))))
            .button(Button::Danger, "Delete", self.url("/delete"))
            .button(Button::Danger, "Delete records", self.url("/delete-records"));
        let (configs, timing) =
            join(super::configs::values(visit, self.resource()), delivery::timing(visit, &self.name)).await;
        let page = cleanup(&configs).into_iter().chain(delivery::badge(timing)).fold(page, Page::summary);
        let page = match mirrors::topic_notice(visit, &self.name).await {
            Some(notice) => page.with(notice),
            None => page.button(Button::Change, "Add partitions", self.url("/grow")).button(
                Button::Primary,
                "Produce",
                self.url("/produce"),
            ),
        };
        let tabs =
            [("Records", ""), ("Partitions", "/partitions"), ("Groups", "/groups"), ("Configs", "/configs")];
        tabs.into_iter().fold(page, |page, (label, path)| page.tab(label, self.url(path), path == current))
    }

    /// Returns a page below the topic, such as a form.
    pub fn subpage(&self, title: &str) -> Page {
        Page::under(TOPICS, title).crumb(&self.name, self.url(""))
    }
}

/// Returns whether a topic is compacted, and its retention if that applies.
fn cleanup(configs: &HashMap<String, String>) -> Vec<Cell> {
    let has = |policy| configs.get("cleanup.policy").is_some_and(|it| it.contains(policy));
    let limit =
        |name: &str| configs.get(name)?.parse::<i64>().ok().filter(|limit| (0..i64::MAX).contains(limit));
    let size = limit("retention.bytes").map(|bytes| format!("{} per partition", units::bytes(bytes as f64)));
    let limits =
        Vec::from_iter(limit("retention.ms").map(units::period).into_iter().chain(size)).join(" or ");
    let retention =
        Cell::text(format!("Retention {}", if limits.is_empty() { "unlimited" } else { &limits }));
    let cells = [has("compact").then(|| Cell::text("Compacted")), has("delete").then_some(retention)];
    cells.into_iter().flatten().collect()
}

pub async fn partitions(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    let tiers = Tiers::of_topic(visit.admin(), &topic.metadata, &topic.name, visit.detail_timeout());
    let (usage, tiers) = Usage::fetch(visit, &topic.metadata, std::slice::from_ref(&topic.name), tiers).await;
    let (known, reach, is_tiered) = (topic.known(), visit.reach().await, tiers.is_tiered(&topic.name));
    let traffic = Traffic::of(visit.session(), &topic.name);
    let rows = selection::partitions_of(known).zip(&known.partitions).map(|(of, partition)| {
        let (start, end) = (usage.starts.get(&of).copied(), usage.ends.get(&of).copied());
        let ids: Vec<_> = partition.replicas.iter().map(ToString::to_string).collect();
        let reassign =
            Url::new("/reassignments/start").with("topic", &topic.name).with("partition", of.partition);
        let (tier, size) = (tiers.partition(&of), usage.sizes.get(&of).copied());
        let mut cells = vec![
            Cell::link(of.partition, topic.url("").with("partition", of.partition))
                .sorted_as(Key::Number(of.partition.into())),
            partition.leader.map_or(Cell::badge("No leader", Tone::Bad), |id| Cell::id(i64::from(id.0))),
            replicas(&reach, partition),
            Cell::count(start),
            Cell::count(end),
            Cell::count(end.zip(start).map(|(end, start)| end - start)),
            Cell::bytes(tier.local_bytes.or(size)),
        ];
        if is_tiered {
            cells.extend(tier_cells(&tier));
        }
        cells.extend(traffic.cells(of.partition));
        cells.push(Cell::default().and_action(
            "Reassign",
            &of.to_string(),
            reassign.with("replicas", ids.join(",")),
        ));
        cells
    });
    let mut columns = vec![
        Id("Partition"),
        Id("Leader"),
        Text("Replicas"),
        Number("Start offset"),
        Number("End offset"),
        Number("Records"),
    ];
    match is_tiered {
        true => columns.extend([
            Number("Local size"),
            Number("Local start"),
            Number("Remote size"),
            Number("Copy lag"),
        ]),
        false => columns.push(Number("Size")),
    }
    columns.extend([Number("In"), Number("Out"), Actions]);
    let empty = Empty::new("topics", "No partitions", "The broker reports no partitions for this topic yet.");
    let figures = Figures::default().with("Records", Cell::count(usage.records(known)));
    let figures = match is_tiered {
        true => figures
            .with("Local size", Cell::bytes(tiers.sum(known, |it| it.local_bytes).or(usage.size(known))))
            .with("Remote size", Cell::bytes(tiers.sum(known, |it| it.remote_bytes)))
            .with("Copy lag", Cell::bytes(tiers.sum(known, |it| it.lag_bytes))),
        false => figures.with("Size without replication", Cell::bytes(usage.size(known))),
    };
    let figures = health::with_alarms(figures, &reach, known.partitions.iter());
    let page = topic.page(visit, "/partitions").await.with(figures).with(chart(visit.session(), &topic.name));
    let list = List::new(visit, "partition", &columns)
        .table(rows.collect(), empty)
        .change(visit, "Elect leaders", Url::new("/brokers/elect").with("topic", &topic.name))
        .change(visit, "Reassign all", Url::new("/reassignments/spread").with("topic", &topic.name))
        .change(visit, "Change replication factor", topic.url("/replication"));
    Ok(page.with(list).live().into())
}

/// The rates of a topic's partitions.
struct Traffic {
    rates: HashMap<i32, Rates>,
    /// The bytes per second into all of them.
    bytes_in: f64,
}

impl Traffic {
    /// A partition is hot if it receives more than this multiple of the others' mean, and of 1 KiB/s.
    const HOT_FACTOR: f64 = 3.0;

    fn of(session: &Session, topic: &str) -> Self {
        let partitions =
            session.load.known().partitions.into_iter().filter(|it| *it.partition.topic == *topic);
        let rates: HashMap<_, _> = partitions.map(|it| (it.partition.partition, it.rates)).collect();
        Self { bytes_in: rates.values().filter_map(|it| it.bytes_in).sum(), rates }
    }

    fn cells(&self, partition: i32) -> [Cell; 2] {
        let (rates, others) =
            (self.rates.get(&partition).copied().unwrap_or_default(), self.rates.len().max(1) - 1);
        let is_hot = |own: &f64| {
            others > 0 && *own > Self::HOT_FACTOR * ((self.bytes_in - own) / others as f64).max(1024.0)
        };
        let bytes_in =
            rates.bytes_in.filter(is_hot).into_iter().fold(Cell::byte_rate(rates.bytes_in), |cell, own| {
                cell.and_badge(format!("{:.0} %", 100.0 * own / self.bytes_in), Tone::Warn)
            });
        [bytes_in, Cell::byte_rate(rates.bytes_out)]
    }
}

/// Returns the local start, the remote size and the copy lag. The notice of the cluster's health has a problem's cause.
fn tier_cells(tier: &PartitionTier) -> [Cell; 3] {
    let segments =
        tier.lag_segments.filter(|count| *count > 0).map(|count| units::plural(count as usize, "segment"));
    let lag = Cell::bytes(tier.lag_bytes).note(segments.unwrap_or_default());
    let lag = if tier.problem.is_some() { lag.and_badge("Failing", Tone::Warn) } else { lag };
    [Cell::count(tier.local_start), Cell::bytes(tier.remote_bytes), lag]
}

/// Returns the replicas of a partition, coloured by their state.
pub fn replicas(reach: &Reach, partition: &PartitionMetadata) -> Cell {
    partition.replicas.iter().fold(Cell::default(), |cell, id| match () {
        () if reach.unreachable.contains(id) => cell.and_replica(id, Tone::Bad, "unreachable"),
        () if partition.leader == Some(*id) => cell.and_replica(id, Tone::Info, "leader"),
        () if partition.offline.contains(id) => cell.and_replica(id, Tone::Bad, "offline"),
        () if !reach.has_controller => cell.and_replica(id, Tone::Warn, "unknown"),
        () if partition.isr.contains(id) => cell.and_replica(id, Tone::Neutral, "in sync"),
        () => cell.and_replica(id, Tone::Warn, "out of sync"),
    })
}

fn chart(session: &Session, topic: &Arc<str>) -> Charts {
    let points = sampling::points(session, Subject::Topic(topic.clone()));
    Charts { charts: vec![Chart::new("Records in", Unit::RecordsPerSecond, &points)] }
}

pub async fn groups(visit: &Visit) -> Outcome {
    let (topic, admin) = (Topic::find(visit).await?, visit.admin());
    let (listed, progress) = Progress::of_all(admin, admin.client().api_timeout()).await?;
    let names = [topic.name.clone()];
    let ends =
        survey::offsets(admin, &topic.metadata, &names, OffsetSpec::Latest, visit.detail_timeout()).await;
    let readers = listed.iter().filter(|group| progress.topics_of(&group.id).contains(&topic.name));
    let rows = readers.map(|group| {
        let lags = progress.lags(&group.id, &topic.metadata, &ends);
        let lag = Cell::count(lags.and_then(|lags| *lags.get(&*topic.name)?));
        vec![groups::link(group), groups::kind(group), groups::state(&group.state), lag]
    });
    let list =
        List::new(visit, "group", &[Text("Group"), Text("Type"), Text("State"), Number("Lag in this topic")]);
    let empty = Empty::new("groups", "No groups", "No group that you may see has an offset in this topic.");
    Ok(topic.page(visit, "/groups").await.with(list.table(rows.collect(), empty)).live().into())
}

pub async fn configs(visit: &Visit) -> Outcome {
    let topic = Topic::find(visit).await?;
    let (page, resource) = (topic.page(visit, "/configs").await, topic.resource());
    Ok(match visit.admin().describe_configs(&resource).await {
        Ok(configs) => page.with(super::configs::list(visit, &resource, &configs, topic.url("/configure"))),
        Err(error) => Failure::from(error).on(page),
    }
    .into())
}
