//! The conditions of this node that concern no topic or group. `cluster health`, the chart's roll and the readiness
//! probes all act on this one list.

use crate::broker::context::notices::Subject;
use crate::controller::QuorumStatus;
use crate::quorum::moved_voter;
use crate::roles::Node;

/// One condition.
pub struct Finding {
    /// A word such as `listener`, which is the same on all nodes and at all times.
    pub kind: &'static str,
    pub severity: Severity,
    /// Names the node, and ends with the remedy.
    pub message: String,
}

/// The effect of a finding. Each level includes the effects of the levels before it. The readiness probes need no
/// login, so they show only the short reason in the variant, and not the finding's message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Severity {
    /// `cluster health` shows a note.
    Note,
    /// `cluster health` is degraded. The chart's roll stops if a new pod introduces such a finding.
    Problem,
    /// The cluster can spare one node less, so `/health/ready?in-sync=true` fails.
    NotInSync(&'static str),
    /// Some clients cannot use the node, so `/health/ready` fails.
    NotReady(&'static str),
}

/// Returns the node's findings. `quorum` is `None` if the quorum thread has not responded.
pub fn of_node(node: &Node, quorum: Option<&QuorumStatus>) -> Vec<Finding> {
    let (id, context, mut findings) = (node.id(), &node.broker().context, Vec::new());
    let mut add = |kind, severity, message| findings.push(Finding { kind, severity, message });
    for (subject, message) in context.notices.all() {
        match subject {
            Subject::ListenerAtStart(_) => {
                add("listener", Severity::NotReady("a listener is not open"), message)
            }
            Subject::AddedListener(_) => add("listener", Severity::Problem, message),
            Subject::Tokens => add("tokens", Severity::Note, message),
            Subject::DeadLetters { .. } => {}
        }
    }
    for (listener, _) in node.security().usable_keys().into_iter().filter(|(_, is_usable)| !is_usable) {
        let message = format!(
            "listener {listener} of node {id} has no signing keys, so no token logs in there; its log says why it \
             cannot load the JWKS"
        );
        add("signing_keys", Severity::Problem, message);
    }
    for (listener, _) in node.security().token_rules().into_iter().filter(|(_, rules)| rules.keys.is_none()) {
        let message = format!(
            "listener {listener} of broker {id} accepts unsigned tokens, so a client can log in as any user; set its \
             oauthbearer.sasl.server.callback.handler.class and sasl.oauthbearer.jwks.endpoint.url"
        );
        add("unsigned_tokens", Severity::Note, message);
    }
    let Some(quorum) = quorum else { return findings };
    if !quorum.has_live_leader
        && let Some(message) = moved_voter(&context.config, &quorum.voters)
    {
        add("voter_address", Severity::Problem, message);
    }
    if context.config.roles.controller
        && quorum.has_caught_up
        && !quorum.is_voter
        && quorum.voters.get(id).is_some()
    {
        let message = format!(
            "controller {id} has no vote, because the quorum has its id with another directory id; replace that voter \
             with `ottla quorum remove-voter` and `ottla quorum add-voter`"
        );
        let reason = "the quorum has this node's id with another directory id";
        add("voter_directory", Severity::NotInSync(reason), message);
    }
    findings
}
