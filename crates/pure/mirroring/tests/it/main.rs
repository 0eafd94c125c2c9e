//! The plans for pairs of clusters that are built by hand. The commands' tests run the loop on real brokers.

mod acls;
mod configs;
mod offsets;
mod topics;

use std::collections::BTreeMap;

use ottla_metadata::configs::mirrors::{MirrorConfigs, MirrorState};
use ottla_mirroring::snapshot::{Destination, LocalTopic, Reading, Source, SourceTopic};
use ottla_mirroring::status::Finding;
use ottla_mirroring::{Memory, Plan, Scope};
use ottla_model::{Millis, Uuid};
use ottla_protocol::api::mirrors::MirrorPartition;

const SOURCE_ID: &str = "AAAAAAAAAAAAAAAAAAAAZA";
const LOCAL_ID: &str = "AAAAAAAAAAAAAAAAAAAAyA";
const OTHER_ID: &str = "AAAAAAAAAAAAAAAAAAABLA";
/// The configs without which a topic counts as unknown.
const KNOWN: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "7")];
const DAY_MS: i64 = 86_400_000;

/// The mirror `m` with the topic `t`, whose one partition has the offsets 10 to 100 in both clusters.
struct World {
    configs: BTreeMap<&'static str, &'static str>,
    source: Option<Source>,
    destination: Destination,
    memory: Memory,
    now: Millis,
}

fn id(text: &str) -> Uuid {
    text.parse().unwrap()
}

impl World {
    fn new(state: &str) -> Self {
        let remote = SourceTopic { id: Some(id(SOURCE_ID)), partition_count: 1, configs: Reading::Unknown };
        let configs = [("mirror.name", "m"), ("mirror.state", state), ("mirror.source.topic.id", SOURCE_ID)];
        let report = MirrorPartition {
            log_start_offset: 10,
            high_watermark: 100,
            log_end_offset: 100,
            source_end_offset: 100,
            alignment_offset: 100,
            lag_ms: 0,
            ..Default::default()
        };
        let local = LocalTopic {
            id: id(LOCAL_ID),
            configs: configs
                .iter()
                .chain(&KNOWN)
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect(),
            partitions: vec![Some(report)],
        };
        let now = Millis(1000 * DAY_MS);
        let mut world = Self {
            configs: [("topics.include", ".*")].into(),
            source: Some(Source { topics: [("t".to_owned(), remote)].into(), ..Default::default() }),
            destination: Destination {
                topics: [("t".to_owned(), local)].into(),
                has_all_groups: true,
                ..Default::default()
            },
            memory: Memory { recommitted_at: Some(now), ..Default::default() },
            now,
        };
        world.source().has_all_groups = true;
        world.remote_configs(&[]);
        world
    }

    fn source(&mut self) -> &mut Source {
        self.source.as_mut().unwrap()
    }

    fn remote(&mut self) -> &mut SourceTopic {
        self.source().topics.get_mut("t").unwrap()
    }

    fn local(&mut self) -> &mut LocalTopic {
        self.destination.topics.get_mut("t").unwrap()
    }

    fn report(&mut self) -> &mut MirrorPartition {
        self.local().partitions[0].as_mut().unwrap()
    }

    /// Sets the source's effective configs, beyond [`KNOWN`]. A name that starts with `+` is set on the topic itself.
    fn remote_configs(&mut self, configs: &[(&str, &str)]) {
        let entry = |(name, value): &(&str, &str)| {
            (name.trim_start_matches('+').to_owned(), (value.to_string(), name.starts_with('+')))
        };
        self.remote().configs = Reading::Known(KNOWN.iter().chain(configs).map(entry).collect());
    }

    fn set(&mut self, name: &str, value: impl ToString) {
        self.local().configs.insert(name.to_owned(), value.to_string());
    }

    fn plan(&self) -> Plan {
        self.plan_inspecting(&[])
    }

    fn plan_inspecting(&self, inspected: &[&str]) -> Plan {
        let configs = self.configs.iter().map(|(key, value)| (key.to_string(), value.to_string()));
        let request = ("status.request".to_owned(), format!("1 {}", inspected.join(",")));
        let scope = Scope::new(&MirrorConfigs(configs.chain([request]).collect())).unwrap();
        ottla_mirroring::plan("m", &scope, self.source.as_ref(), &self.destination, &self.memory, self.now)
    }
}

/// Returns a plan that changes nothing, and has this finding.
fn only(finding: Finding, item: &str) -> Plan {
    Plan { findings: [(finding, vec![item.to_owned()])].into(), ..Plan::default() }
}

fn edits(plan: &Plan) -> Vec<String> {
    let configs = plan.changes.get("t").into_iter().flat_map(|change| &change.configs);
    configs.map(|(name, value)| format!("{name}={}", value.as_deref().unwrap_or("(removed)"))).collect()
}

fn next_state(world: &World) -> Option<MirrorState> {
    world.plan().changes.get("t")?.to
}
