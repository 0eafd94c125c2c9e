//! The operator's remedy for lost metadata: the leaders list the store's segments again, as for `ottla tier rebuild`.

use ottla_model::ErrorCode;
use ottla_protocol::api::rebuild_tier::{
    ExtendedRebuildOutline, ExtendedRebuildPartition, ExtendedRebuildTierRequest, KEEP_LOG, PREVIEW,
    REGISTER, RebuildConflict,
};

use super::TOPICS;
use super::counts::Event;
use super::observer::is_tiered;
use super::operator::delete_below;
use super::state::{Session, Switch, Tiering, partition};
use crate::cluster::run::Run;
use crate::cluster::session::error_code;

/// Leaves most holes open until the faults end.
const BETWEEN_ATTEMPTS_MS_MAX: i64 = 5_000;

/// Tries to rebuild a random topic now and then during the faults, once metadata is lost.
pub async fn rebuild_during_faults(mut session: Session) {
    while session.pause_during_faults(BETWEEN_ATTEMPTS_MS_MAX).await {
        if session.state().segments.has_lost_records() {
            let topic = session.pick(&TOPICS);
            let _ = request(&mut session, topic, REGISTER, None).await;
        }
    }
}

impl Run<'_, Tiering> {
    /// Rebuilds each tiered topic once, as soon as all hosts run and the operator has stopped switching tiering.
    ///
    /// After a wipe, it only previews the rebuild to find the holes. After other slips, it does nothing.
    pub(super) fn rebuild(&mut self) -> Result<(), String> {
        let step = match &*self.shared.lock() {
            state if state.segments.has_lost_records() => REGISTER,
            state if TOPICS.iter().any(|topic| state.history.wipes(topic) > 0) => PREVIEW,
            _ => return Ok(()),
        };
        self.wait(|world, state| {
            let down = world.hosts.iter().find(|host| host.node().is_none());
            let switching =
                || (state.switch == Switch::Requested).then(|| "tiering is being switched".into());
            down.map(|host| format!("host {} is down", host.id)).or_else(switching)
        })?;
        let controller = self.world.hosts.last().and_then(|host| host.node()).ok_or("no controller runs")?;
        let topics: Vec<_> = TOPICS.into_iter().filter(|it| is_tiered(&controller.image(), it)).collect();
        drop(controller);
        self.complete(|session| rebuild_all(session, topics, step))
    }
}

/// Repeats the request for each topic until it succeeds. Meanwhile `unsettled` names the obstacle.
async fn rebuild_all(mut session: Session, topics: Vec<&'static str>, step: i8) {
    for topic in topics {
        while session.state().exists(topic)
            && let Err(error) = rebuild_topic(&mut session, topic, step).await
        {
            session.state().unsettled = Some(format!("the rebuild of {topic} fails with {}", error.name()));
            session.back_off(partition(topic), error).await;
        }
    }
    session.state().unsettled = None;
}

/// Rebuilds a topic, and gives up the offsets that the store lacks too. The observer checks that they were deletable.
///
/// A restart can lose an increase of the log start offset. If the records of the deletion are lost as well, the leader
/// has a hole, or segments without objects. A rebuild reports only the former. A wipe loses the log start offset too,
/// and no record shows that retention has deleted segments which were never copied.
async fn rebuild_topic(session: &mut Session, topic: &'static str, step: i8) -> Result<(), ErrorCode> {
    // An unfinished copy of the wiped log is another log's segment once the catalog has lost it.
    if step == REGISTER
        && session.state().history.wipes(topic) > 0
        && let conflict @ Some(_) = request(session, topic, PREVIEW, None).await?.conflict
    {
        request(session, topic, KEEP_LOG, conflict).await?;
    }
    loop {
        let plan = request(session, topic, step, None).await?;
        let revived_end =
            session.state().segments.revived().filter(|it| &*it.topic == topic).map(|it| it.end.0).max();
        let missing_end = plan.hole_end_offset.max(revived_end.unwrap_or(0));
        if missing_end <= plan.log_start_offset {
            return Ok(());
        }
        delete_below(session, topic, missing_end).await?;
        session.state().history.count(Event::HoleGivenUp);
    }
}

/// Sends one step to the leader. The outline is empty for a step that has none.
pub async fn request(
    session: &mut Session,
    topic: &'static str,
    step: i8,
    conflict: Option<RebuildConflict>,
) -> Result<ExtendedRebuildOutline, ErrorCode> {
    let host = Some(session.leader(partition(topic)).node).filter(|host| *host > 0);
    let host = host.ok_or(ErrorCode::LeaderNotAvailable)?;
    let partitions =
        vec![ExtendedRebuildPartition { topic_id: session.topic_id(topic), conflict, ..Default::default() }];
    let response = session.client.ask_private(host, &ExtendedRebuildTierRequest { step, partitions }).await;
    let result = response.and_then(|mut it| it.partitions.pop()).ok_or(ErrorCode::NetworkException)?;
    session.note(format!("host {host} has run step {step} of the rebuild of {topic}: {result:?}"));
    let plan = result.plan.or((step > REGISTER && result.error_code == 0).then(Default::default));
    let plan = plan.ok_or(error_code(result.error_code))?;
    Ok(plan)
}
