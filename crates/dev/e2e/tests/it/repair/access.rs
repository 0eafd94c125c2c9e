//! The rights that the three commands need.

use anyhow::{Result, ensure};
use ottla_e2e::cluster::Shape;
use ottla_e2e::security::{Protocol, Security};

use super::site::Site;
use super::topic::{ALL, MIDDLE, Topic};

const ON_CLUSTER: &str = "CLUSTER_AUTHORIZATION_FAILED";
const ON_TOPIC: &str = "TOPIC_AUTHORIZATION_FAILED";

pub fn acls() -> Result<()> {
    let users = vec!["alice".to_owned()];
    let security = Security {
        plain_users: users.clone(),
        scram_users: users,
        ..Security::new(Protocol::SaslPlaintext)?
    };
    Site::run(&Shape { security: Some(security), ..Site::shape("") }, |site| {
        let (repaired, lost) = (Topic::filled(site, "repaired", ALL)?, Topic::filled(site, "payroll", &[1])?);
        for (topic, status) in [(&repaired, 0), (&lost, 1)] {
            topic.corrupt(site, &[1], MIDDLE)?;
            topic.scrub(site, status)?;
        }
        repaired.await_batches(site)?;

        let file = site.node(1).client_file("alice")?;
        let [status, health, run, accept] = [
            "scrub status",
            "cluster health --timeout 20s",
            "scrub run --all",
            "scrub accept-loss payroll:0 --yes",
        ]
        .map(|line| format!("{line} -c {}", file.display()));
        site.prints(1, &status, ON_CLUSTER)?;
        let report = site.json(0, &health)?;
        let is_noted = report["notes"].to_string().contains("damaged replicas");
        ensure!(report["damaged_replicas"].is_null() && is_noted, "{report}");

        site.change("acls add alice --operation describe --cluster")?;
        for (code, line) in [(0, &status), (1, &health)] {
            let outcome = site.ottla(code, line)?;
            ensure!(outcome.says("1 damaged replica") && !outcome.says("payroll"), "{outcome:?}");
        }
        site.prints(1, &run, ON_CLUSTER)?;

        site.change("acls add alice --operation describe --operation delete --topic payroll")?;
        site.prints(0, &status, "payroll")?;
        site.prints(1, &accept, ON_CLUSTER)?;

        site.change("acls remove alice --operation delete --topic payroll --yes")?;
        site.change("acls add alice --operation alter --cluster")?;
        site.ottla(0, &run)?;
        site.prints(1, &accept, ON_TOPIC)?;
        site.await_damage("payroll", &["1 48 51 batch lost []"])?;

        site.change("acls add alice --operation delete --topic payroll")?;
        site.ottla(0, &accept)?;
        site.await_damage("payroll", &[])
    })
}
