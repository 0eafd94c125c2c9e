//! `ottla topics check`: lists the violations of topic policies.

use anyhow::Result;
use ottla_admin::pattern::Glob;
use ottla_admin::topic_policies;
use ottla_admin::units::plural;
use ottla_client::Admin;

use crate::exit::{Reported, is_broken_pipe};
use crate::table::{Format, Table};

pub async fn run(admin: &Admin, topics: &[Glob], format: Format) -> Result<()> {
    let report = topic_policies::check(admin, topics).await?;
    let is_clean = report.violations.is_empty() && report.defects.is_empty();
    for defect in &report.defects {
        warning!("{defect}; the policy rejects all changes of its topics");
    }
    report.caveats.iter().for_each(|caveat| warning!("{caveat}"));
    match (report.has_policies, report.topic_count) {
        (true, 0) => warning!("no topic was checked: none matches, or this user may describe none"),
        (true, count) => note!("checked {} that this user may describe", plural(count, "topic")),
        (false, _) => {}
    }
    let mut table = Table::new(&["topic", "policy", "key", "value", "allowed"]);
    for it in report.violations {
        table.row([it.topic.into(), it.policy.into(), it.key.into(), it.value.into(), it.allowed.into()]);
    }
    let none =
        if report.has_policies { "no topic violates a policy" } else { "the cluster has no topic policies" };
    // The exit code must state the result even if the reader has closed the pipe.
    table.print_or(format, none).or_else(|error| if is_broken_pipe(&error) { Ok(()) } else { Err(error) })?;
    if is_clean { Ok(()) } else { Err(Reported(1).into()) }
}
