//! The consumer groups of one term, which the operator starts, moves and stops, and whose offsets it inspects.
//!
//! OffsetCommit has no condition, so a round can overwrite a commit that follows its own read unless the group has a
//! member. A consumer in the destination therefore joins its group, and stays for at least one complete round.

use super::consumer::{Consumer, Role, Running, committed};
use super::counts::Event;
use super::link::{Link, Status};
use super::offsets::{check_switch, deleted_end, resume};
use super::positions::Group;
use super::state::{Actor, DATA, TOPICS, named};
use crate::cluster::session::Partition;

const STANDALONE: Group = "standalone";
/// Has another coordinator than [`STANDALONE`].
const SUBSCRIBED: Group = "subscribed";
/// May move to the destination before the switch.
const EARLY: Group = "early";
/// Commits only just before a planned switch.
const LATE: Group = "late";
const ALL: [Group; 4] = [STANDALONE, SUBSCRIBED, EARLY, LATE];
/// The groups that run during the whole term.
const REGULAR: [(Group, Role); 3] =
    [(STANDALONE, Role::Standalone), (SUBSCRIBED, Role::Member), (EARLY, Role::Member)];

pub struct Groups {
    term: usize,
    in_primary: Vec<(Group, Running)>,
    in_mirror: Vec<(Group, Running)>,
}

impl Groups {
    /// Starts the consumers of a term in its primary.
    pub async fn start(primary: &mut Actor, term: usize) -> Self {
        primary.begin_step(format!("the consumers of term {term} have not joined"));
        let mut in_primary = Vec::new();
        for (group, role) in REGULAR {
            in_primary.push((group, Consumer::new(primary.fork(), group, term, role).start().await));
        }
        Self { term, in_primary, in_mirror: Vec::new() }
    }

    /// Waits until the mirror has copied offsets of the regular groups. A failover cannot place a group without any.
    pub async fn await_offsets(&self, mirror: &mut Actor) {
        for (group, _) in REGULAR {
            mirror.begin_step(format!("the offsets of group {group} have not been copied"));
            while committed(mirror, group).await.len() < DATA.len() {
                mirror.pause(200).await;
            }
        }
    }

    /// Moves one group to the destination. Its consumer stays there, or leaves again after a round.
    pub async fn move_early(&mut self, link: &mut Link) {
        link.actor.begin_step(format!("group {EARLY} has not moved"));
        stop(self.in_primary.extract_if(.., |(group, _)| *group == EARLY).collect()).await;
        let moved =
            vec![(EARLY, Consumer::new(link.actor.fork(), EARLY, self.term, Role::Member).start().await)];
        link.verify(&TOPICS).await;
        if link.actor.session.chance(500) { self.in_mirror.extend(moved) } else { stop(moved).await }
    }

    /// Adds an idle member to a group in the destination, which keeps the mirror from committing for that group.
    pub async fn add_idle_member(&mut self, mirror: &mut Actor) {
        let group = mirror.session.pick(&[STANDALONE, SUBSCRIBED]);
        mirror.begin_step(format!("group {group} has no idle member"));
        self.in_mirror
            .push((group, Consumer::new(mirror.fork(), group, self.term, Role::Idle).start().await));
    }

    pub async fn stop_in_primary(&mut self, primary: &Actor) {
        primary.begin_step(format!("the consumers of term {} have not stopped", self.term));
        stop(std::mem::take(&mut self.in_primary)).await;
    }

    pub async fn stop_in_mirror(&mut self, mirror: &Actor) {
        mirror.begin_step(format!("the members in the {} have not left", mirror.site.name()));
        stop(std::mem::take(&mut self.in_mirror)).await;
    }

    /// Stops the consumers in the primary before a planned switch. One group commits there for the first time.
    pub async fn finish(&mut self, primary: &mut Actor) {
        let late = Consumer::new(primary.fork(), LATE, self.term, Role::Standalone).start().await;
        self.in_primary.push((LATE, late));
        self.stop_in_primary(primary).await;
    }

    /// Returns the highest offset that a group has committed for a partition in the primary.
    pub fn committed_end(&self, primary: &Actor, partition: Partition) -> i64 {
        let (history, at) = (primary.history(), (self.term, primary.site));
        ALL.iter().filter_map(|group| history.positions.committed((group, partition), at)).fold(0, i64::max)
    }

    /// Checks the offsets of all groups after the term's mirror has stopped. `reports` are from the leaders since then,
    /// any of which may lead again, so the highest log start offset counts.
    pub async fn check_switch(&self, mirror: &mut Actor, reports: &[Status]) {
        mirror.begin_step(format!("the offsets in the {} cannot be read", mirror.site.name()));
        for group in ALL {
            let offsets = committed(mirror, group).await;
            for partition in DATA {
                let leaders = reports.iter().filter(|it| it.partition == partition).map(|it| &it.leader);
                let log = leaders.fold(0..=0, |log, it| {
                    it.log_start_offset.max(*log.start())..=it.log_end_offset.max(*log.end())
                });
                let (of, found) = ((group, partition), offsets.get(&named(partition)).map(|it| it.offset));
                let (mut history, is_moved) =
                    (mirror.history(), found == Some(*log.start()) && *log.start() > 0);
                history.counts.count(Event::OffsetAtLogStart, usize::from(is_moved));
                history.counts.count(Event::SwitchedOffset, usize::from(found.is_some()));
                let checked =
                    check_switch(&history, of, (self.term, mirror.site), (found, log)).and_then(|()| {
                        resume(&mut history, of, (self.term + 1, mirror.site), found.unwrap_or(0))
                    });
                drop(history);
                checked.unwrap_or_else(|violation| mirror.fail(violation));
            }
        }
    }

    /// Checks that no group would skip in the old primary, whose alignment has just ended. A group with a member there
    /// must be corrected once that has left.
    pub async fn check_alignment(&mut self, mirror: &mut Actor) {
        let blocked = Vec::from_iter(self.in_mirror.iter().map(|(group, _)| *group));
        for group in ALL.into_iter().filter(|group| !blocked.contains(group)) {
            self.check_resumption(mirror, group).await;
        }
        self.stop_in_mirror(mirror).await;
        for group in blocked {
            mirror
                .begin_step(format!("group {group} is past what it has read, in the {}", mirror.site.name()));
            while self.is_ahead(mirror, group).await {
                mirror.pause(200).await;
            }
            self.check_resumption(mirror, group).await;
        }
    }

    async fn is_ahead(&self, mirror: &mut Actor, group: Group) -> bool {
        let offsets = committed(mirror, group).await;
        let history = mirror.history();
        DATA.into_iter().any(|partition| {
            let read_end = history.positions.read_end((group, partition), self.term);
            let end = read_end.max(deleted_end(&history, partition, self.term));
            offsets.get(&named(partition)).is_some_and(|it| it.offset > end)
        })
    }

    async fn check_resumption(&self, mirror: &mut Actor, group: Group) {
        mirror.begin_step(format!("the offsets in the {} cannot be read", mirror.site.name()));
        let offsets = committed(mirror, group).await;
        for partition in DATA {
            let offset = offsets.get(&named(partition)).map_or(0, |it| it.offset);
            let checked = resume(&mut mirror.history(), (group, partition), (self.term, mirror.site), offset);
            checked.unwrap_or_else(|violation| mirror.fail(violation));
        }
    }
}

/// Stops consumers concurrently, and waits until they have left.
async fn stop(consumers: Vec<(Group, Running)>) {
    for task in Vec::from_iter(consumers.into_iter().map(|(_, running)| running.stop())) {
        task.await.expect("a consumer has panicked");
    }
}
