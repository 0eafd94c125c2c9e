//! The operator's requests during the faults. Each is tried once, whatever else is going on.

use std::time::Duration;

use ottla_metadata::configs::AlterOperation::Set;
use ottla_model::ConfigResourceType::{Broker, Topic};
use ottla_protocol::api::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use tokio::time::sleep;

use super::plan::Part;
use super::remedies::{self, delete_below, elect_unclean, scrub_status};
use super::state::Session;
use crate::cluster::history::Cause;
use crate::cluster::layout::CLIENT_PORT;
use crate::cluster::session::Partition;
use crate::cluster::topics::{IDLE_TOPICS, PASSING_TOPIC};

/// The longest time for which a frozen host holds a request back.
const LATE_REQUEST: Duration = Duration::from_secs(3);
/// The throttle is a few times the write rate, so that a copy takes seconds.
const BALANCER_CONFIGS: [(&str, &str); 4] = [
    ("balancer.interval.ms", "300"),
    ("balancer.throttle.bytes.per.second", "60000"),
    ("balancer.max.moves.per.broker", "2"),
    ("balancer.dead.broker.timeout.ms", "1500"),
];

/// Sends the requests of one action.
pub async fn act(mut session: Session, part: Part) {
    let partition = if session.chance(600) { session.pick_data() } else { pick_any(&mut session) };
    match part {
        Part::MoveLeader => session.rotate_leader(partition).await,
        Part::Reassign => reassign(&mut session, partition).await,
        Part::MoveDir => move_dir(&mut session, partition).await,
        Part::UncleanElection => {
            let leaderless = remedies::leaderless(&session.state());
            if let Some(partition) = session.client.random.choose(leaderless) {
                elect_unclean(&mut session, partition).await;
            }
        }
        Part::AcceptLoss => remedies::accept_losses(&mut session, remedies::Patience::WaitForSources).await,
        Part::DeleteRecords => {
            let partition = session.pick_data();
            let end = session.state().history.end(partition);
            let offset = end - session.client.random.below(end / 2 + 1);
            delete_below(&mut session, partition, offset).await;
        }
        Part::Topics => change_topics(&mut session).await,
        Part::Switch => switch(&mut session).await,
        _ => unreachable!("{part:?} is no request"),
    }
}

fn pick_any(session: &mut Session) -> Partition {
    let all = session.state().all_partitions();
    session.pick(&all)
}

/// Gives a partition other replicas. A damaged partition comes first, and a replica outside the ISR goes first.
async fn reassign(session: &mut Session, partition: Partition) {
    let damaged = session.state().damaged.clone();
    let partition = session.client.random.choose(damaged).unwrap_or(partition);
    let Some(known) = session.state().registration(partition).cloned() else { return };
    let is_data = session.exists(partition);
    let plan = session.state().plan.clone();
    let mut target = Vec::from_iter(1..=plan.brokers);
    target.rotate_left(session.client.random.below(plan.brokers.into()) as usize);
    if session.chance(500) {
        target.sort_by_key(|id| !known.isr.iter().any(|member| member.0 == *id));
    }
    let count = (known.replicas.len() - known.removing_replicas.len()) as i32;
    let change = if is_data && !plan.has(Part::Balancer) { session.pick(&[-1, 0, 1]) } else { 0 };
    target.truncate((count + change).max(if is_data { plan.min_isr } else { 1 }) as usize);
    for id in known.replicas.iter().map(|id| id.0).filter(|id| target.contains(id)) {
        let damage = scrub_status(session, id).await.into_iter().flat_map(|status| status.damage);
        let of_partition =
            damage.filter(|it| Partition::named(&it.topic, it.partition_index) == Some(partition));
        // The commands and the balancer make the same check.
        if of_partition.flat_map(|it| it.waiting_for).any(|id| !target.contains(&id)) {
            return;
        }
    }
    session.note(format!("{partition} is reassigned to {target:?}"));
    session.client.reassign(partition.topic, partition.index, target).await;
}

async fn move_dir(session: &mut Session, partition: Partition) {
    let replicas = session.state().replicas(partition);
    let Some(id) = session.client.random.choose(replicas) else { return };
    let path = session.pick(&["/data", "/data2"]);
    let topics =
        vec![AlterReplicaLogDirTopic { name: partition.topic.into(), partitions: vec![partition.index] }];
    let request = AlterReplicaLogDirsRequest { dirs: vec![AlterReplicaLogDir { path: path.into(), topics }] };
    session.note(format!("{partition} on host {id} is moved to {path}"));
    session.client.ask_all(id, CLIENT_PORT, &[request], None).await;
}

/// Creates a topic that has never existed, or deletes one.
async fn change_topics(session: &mut Session) {
    let passing = Partition::new(PASSING_TOPIC, 0);
    if session.exists(passing) && session.chance(250) {
        session.state().data.retain(|partition| *partition != passing);
        session.state().history.add_deletion(passing, 0..i64::MAX);
        return session.client.delete(PASSING_TOPIC).await;
    }
    let index = {
        let mut state = session.state();
        state.idle_topics += 1;
        state.idle_topics - 1
    };
    if let Some(topic) = IDLE_TOPICS.get(index) {
        session.note(format!("topic {topic} is created"));
        session.client.create_with(topic, 1, &[]).await;
        if session.chance(500) && session.pause_during_faults(5_000).await {
            session.client.delete(topic).await;
        }
    }
}

/// Switches a topic's remote replication or its tier off, and on again. The latter deletes the tier.
async fn switch(session: &mut Session) {
    let partition = session.pick_data();
    let [is_tiered, replicates] =
        [Part::Tier, Part::RemoteReplication].map(|it| session.state().has_feature(partition, it));
    if partition.topic == PASSING_TOPIC || !(is_tiered || replicates) || session.state().is_switching {
        return;
    }
    let switches_tier = is_tiered && (!replicates || session.chance(500));
    let name = if switches_tier { "remote.storage.enable" } else { "remote.replication.enable" };
    let first_loss = session.state().history.causes.losses.len();
    let partitions =
        Vec::from_iter((0..3).map(|index| Partition::new(partition.topic, index)).filter(|_| switches_tier));
    partitions.iter().for_each(|partition| session.state().history.add_deletion(*partition, 0..i64::MAX));
    session.state().is_switching = true;
    let mut is_settled = true;
    for value in ["false", "true"] {
        session.note(format!("{} gets {name}={value}", partition.topic));
        let changes = [(name, Set, value), ("remote.log.delete.on.disable", Set, "true")];
        is_settled &=
            session.configure((Topic, partition.topic), &changes[..1 + usize::from(switches_tier)]).await;
        session.pause_during_faults(4_000).await;
    }
    // A request that may still arrive can switch the tier off for good. Otherwise later records are safe, once no
    // frozen broker can act on the old config.
    if is_settled {
        sleep(LATE_REQUEST).await;
        let mut state = session.state();
        let records_before = state.history.next_number();
        let losses = &mut state.history.causes.losses[first_loss..][..partitions.len()];
        losses
            .iter_mut()
            .filter(|it| it.cause == Cause::Deletion)
            .for_each(|it| it.records_before = records_before);
        state.is_switching = false;
    }
}

/// Retires a broker or none, in one of the balancer's modes, until the faults end.
pub async fn steer_balancer(mut session: Session) {
    session.state().changing += 1;
    loop {
        let is_last = !session.pause_during_faults(4_000).await;
        let retiring = session.client.random.below(2 * i64::from(session.client.nodes)) as i32 + 1;
        let (mode, retiring) = match is_last {
            true => ("continuous", String::new()),
            false if retiring > session.client.nodes => {
                (session.pick(&["off", "continuous", "continuous"]), String::new())
            }
            false => (session.pick(&["membership", "continuous"]), retiring.to_string()),
        };
        let configs = BALANCER_CONFIGS
            .into_iter()
            .chain([("balancer.mode", mode), ("balancer.retiring.brokers", &retiring)]);
        let changes = Vec::from_iter(configs.map(|(name, value)| (name, Set, value)));
        session.note(format!("the balancer's mode is {mode}, and the retiring brokers are [{retiring}]"));
        session.configure((Broker, ""), &changes).await;
        if is_last {
            // An earlier request may still arrive.
            sleep(LATE_REQUEST).await;
            session.configure((Broker, ""), &changes).await;
            break;
        }
    }
    session.state().changing -= 1;
}
