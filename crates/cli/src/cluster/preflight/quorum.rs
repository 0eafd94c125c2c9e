//! Checks that the metadata quorum can spare one voter at a time.

use ottla_admin::quorum::QuorumView;
use ottla_client::Admin;
use ottla_model::NodeId;

use super::report::Report;

/// Returns the voters, unless the quorum cannot be described.
pub async fn check(admin: &Admin, report: &mut Report) -> Option<Vec<NodeId>> {
    let view = report.require("quorum", "the voters", QuorumView::fetch(admin).await)?;
    let voters = &view.quorum.current_voters;
    for voter in voters.iter().filter(|voter| !view.replicates(voter)) {
        let subject = format!("controller {}", voter.replica_id);
        report.blocker(
            &subject,
            "the voter does not fetch the metadata log",
            "start it, or remove it from the quorum",
        );
    }
    if voters.len() < 3 {
        report.warning(
            "quorum",
            "with fewer than three voters, the cluster has no active controller while one is replaced",
            "accept the pause, or add controllers first",
        );
    }
    Some(voters.iter().map(|voter| NodeId(voter.replica_id)).collect())
}
