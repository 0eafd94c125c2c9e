//! Derives the next step of a roll from the StatefulSets and pods alone.

use ottla_model::NodeId;

use crate::pod::{Pod, State};
use crate::release::Release;

/// What the state of a release calls for.
pub enum Step<'a> {
    Wait(String),
    /// These old pods are down.
    Delete(Vec<&'a Pod>),
    /// These old pods are running, and all others are ready.
    Stop(Vec<&'a Pod>),
    Finish,
}

/// Returns the pods of the StatefulSets that have an old revision and those that have the current one, or an obstacle.
pub fn by_revision(release: &Release) -> Result<(Vec<&Pod>, Vec<&Pod>), String> {
    let (mut old, mut new) = (Vec::new(), Vec::new());
    for set in &release.sets {
        let revision =
            set.revision().ok_or_else(|| format!("Kubernetes is updating StatefulSet {}", set.name))?;
        for pod in release.pods().filter(|pod| set.nodes.contains(&pod.node.0)) {
            if pod.label("controller-revision-hash") == Some(revision) { &mut new } else { &mut old }
                .push(pod);
        }
    }
    Ok((old, new))
}

pub fn next_step(release: &Release) -> Step<'_> {
    let (old, new) = match by_revision(release) {
        Ok(pods) => pods,
        Err(obstacle) => return Step::Wait(obstacle),
    };
    let down: Vec<_> = old.iter().copied().filter(|pod| matches!(pod.state, State::Down(_))).collect();
    let mut expected = release.sets.iter().flat_map(|set| set.nodes.clone().map(move |node| (set, node)));
    if !down.is_empty() {
        Step::Delete(down)
    } else if let Some(pod) = release.pods().find(|pod| pod.state == State::Terminating) {
        Step::Wait(pod.describe())
    } else if let Some(pod) = release.pods().find(|pod| !release.includes(pod.node)) {
        Step::Wait(format!("pod {} belongs to no StatefulSet any more, and must be deleted", pod.name))
    } else if let Some((set, node)) = expected.find(|(_, node)| release.pod(NodeId(*node)).is_none()) {
        Step::Wait(format!("pod {}-{node} has not been created yet", set.name))
    } else if let Some(pod) = new.iter().find(|pod| pod.state != State::Ready) {
        Step::Wait(pod.describe())
    } else if old.is_empty() {
        Step::Finish
    } else {
        Step::Stop(old)
    }
}
