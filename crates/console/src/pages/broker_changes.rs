//! Retiring a broker, its maintenance, and the check whether it can be stopped.

use std::collections::BTreeSet;

use ottla_admin::balancer::can_stop::{self, Verdict};
use ottla_admin::balancer::{maintenance, require_known, retire};
use ottla_admin::health::Quorum;
use ottla_admin::{Error, units};
use ottla_balancer::Stranded;
use ottla_model::NodeId;

use super::balancer;
use super::brokers::{Marks, id_of, subpage};
use crate::controls::form::Form;
use crate::failure::Failure;
use crate::ui::blocks::Notice;
use crate::ui::cell::{Cell, Tone};
use crate::ui::page::Button;
use crate::ui::url::Url;
use crate::visit::{Outcome, Reply, Visit};

/// The page that shows the effect of these changes, also for a broker that is down.
const BACK: &str = "/balancer";

/// Shows the plan that empties a broker. It is proved again when the form is submitted.
pub async fn retire(visit: &Visit) -> Outcome {
    let id = id_of(visit)?;
    let mut page = subpage(id, &format!("Retire broker {id}"));
    let proof = balancer::compute(visit, move |settings, mut config, snapshot| {
        require_known(&snapshot, &BTreeSet::from([id]))?;
        config.retiring_brokers.insert(id);
        let stranded = Stranded::find(&snapshot, &BTreeSet::from([id]));
        Ok::<_, Error>((ottla_balancer::check_retirement(&config, &snapshot)?, stranded, settings))
    });
    let (plan, stranded, settings) = match proof.await? {
        Ok(proof) => proof,
        Err(error) => {
            let failure = Failure { title: "The broker cannot be retired", ..error.into() };
            return Ok(failure.on(page).into());
        }
    };
    let command = format!("ottla cluster retire {id} --wait");
    if settings.witness.is_none() {
        let message =
            format!("No broker runs the balancer. The command {command} moves the replicas itself.");
        return Ok(Failure { title: "Not supported by this cluster", ..Failure::invalid(message) }
            .on(page)
            .into());
    }
    let mut caveats = Vec::from_iter(
        settings.without_loop().map(|cause| format!("{cause}; nothing moves until you run {command}")),
    );
    if let Ok(health) = visit.health().await
        && let Quorum::Active(view) = &health.quorum
        && view.quorum.current_voters.iter().any(|voter| voter.replica_id == id.0)
    {
        caveats.push(format!(
            "node {id} remains a voter; run ottla quorum remove-voter {id} when you stop it for good"
        ));
    }
    if !caveats.is_empty() {
        page = page.with(Notice::new(Tone::Warn, "A further step is needed").sentences(caveats));
    }
    if !plan.obstacles.is_empty() {
        page = page.with(Notice::new(Tone::Warn, "Disk space is short").sentences(plan.obstacles.clone()));
    }
    if let Some(stranded) = stranded {
        let sentences = [stranded.to_string(), retire::remedy(&stranded).replace('`', "")];
        page = page.with(Notice::new(Tone::Warn, "Some replicas cannot move").sentences(sentences));
    }
    if !plan.warnings.is_empty() {
        page =
            page.with(Notice::new(Tone::Warn, "Replicas will share a rack").sentences(plan.warnings.clone()));
    }
    let form = Form::new(visit, "Retire broker", BACK)
        .dangerous()
        .text("The balancer moves all replicas to other brokers, under its throttle, and the broker gets no new \
               ones. Once it has none, it can be stopped and unregistered.")
        .fact("Moves", Cell::count(plan.moves.len() as i64))
        .fact("To copy", Cell::text(units::bytes(plan.bytes() as f64)));
    let change = async {
        retire::start(visit.admin(), &BTreeSet::from([id]), visit.detail_timeout()).await?;
        Reply::done(BACK, format!("Broker {id} is retiring."))
    };
    form.submit(page.with(balancer::loads(&plan)), change).await
}

pub async fn cancel_retirement(visit: &Visit) -> Outcome {
    let id = id_of(visit)?;
    let change = async {
        match retire::cancel(visit.admin(), &BTreeSet::from([id]), visit.detail_timeout()).await?.is_empty() {
            true => Err(Failure::invalid(format!("Broker {id} is not retiring."))),
            false => Reply::done(BACK, format!("Cancelled the retirement of broker {id}.")),
        }
    };
    let form = Form::new(visit, "Cancel retirement", BACK)
        .text("The broker keeps its remaining replicas. Moves in progress finish, and replicas that have moved stay \
               where they are.");
    form.submit(subpage(id, &format!("Cancel the retirement of broker {id}")), change).await
}

pub async fn start_maintenance(visit: &Visit) -> Outcome {
    let (id, admin, timeout) = (id_of(visit)?, visit.admin(), visit.detail_timeout());
    let mut page = subpage(id, &format!("Start maintenance of broker {id}"));
    if !visit.is_post {
        page = page.with(verdict(id, &can_stop::check(admin, id, timeout).await?));
    }
    let change = async {
        maintenance::start(admin, id, timeout).await?;
        Reply::done(Url::of_broker(id, "/can-stop"), format!("Broker {id} is in maintenance."))
    };
    let form = Form::new(visit, "Start maintenance", BACK)
        .text("The broker hands its leaderships to other in-sync replicas and keeps replicating. It is not stopped, \
               and the balancer does not replace it while it is down.");
    form.submit(page, change).await
}

pub async fn end_maintenance(visit: &Visit) -> Outcome {
    let id = id_of(visit)?;
    let change = async {
        match maintenance::end(visit.admin(), id, visit.detail_timeout()).await? {
            true => Reply::done(BACK, format!("Ended the maintenance of broker {id}.")),
            false => Err(Failure::invalid(format!("Broker {id} is not in maintenance."))),
        }
    };
    let form = Form::new(visit, "End maintenance", BACK)
        .text("The broker leads the partitions that prefer it again, once it is in sync.");
    form.submit(subpage(id, &format!("End maintenance of broker {id}")), change).await
}

/// Shows whether a broker can be stopped. One in maintenance must also have handed over its leaderships.
pub async fn can_stop(visit: &Visit) -> Outcome {
    let (id, admin, timeout) = (id_of(visit)?, visit.admin(), visit.detail_timeout());
    let marks = Marks::read(visit).await;
    let found = match marks.maintenance.contains(&id) {
        true => maintenance::check_started(admin, id, timeout).await?,
        false => can_stop::check(admin, id, timeout).await?,
    };
    let [(label, url), _] = marks.actions(id);
    let page = subpage(id, &format!("Can broker {id} be stopped?")).button(Button::Change, label, url);
    Ok(page.with(verdict(id, &found)).live().into())
}

fn verdict(id: NodeId, verdict: &Verdict) -> Notice {
    let (tone, title) = match (verdict.obstacles.is_empty(), verdict.warnings.is_empty()) {
        (false, _) => (Tone::Bad, format!("Broker {id} cannot be stopped safely now")),
        (true, false) => (Tone::Warn, format!("Broker {id} can be stopped, with warnings")),
        (true, true) => (Tone::Good, format!("Broker {id} can be stopped")),
    };
    let findings = verdict.obstacles.iter().chain(&verdict.warnings).map(|it| it.text.as_str());
    let all_clear = "every partition keeps a leader and min.insync.replicas, and the quorum keeps a majority";
    Notice::new(tone, title).sentences(findings.chain((tone == Tone::Good).then_some(all_clear))).id("state")
}
