//! `kafka-consumer-groups`: lists, describes and deletes consumer groups of either protocol, and resets or deletes
//! their offsets.

mod describe;

use ottla_admin::groups::{CONSUMER_TYPES as TYPES, is_consumer_group};
use ottla_admin::reset::{StateFrom, require_inactive};
use ottla_client::Admin;
use ottla_client::admin::{GroupListing, GroupType};
use ottla_client::blocking::block_on;
use ottla_patterns::{Dialect, Pattern};

use super::super::options::{Exit, Options, Outcome};
use super::super::table;
use super::{Done, check, connect, delete, list, reset};
use crate::escape;
use crate::plan_file::Plan;

pub const OPTIONS: &str = "
    --group <id>                The group; may be repeated
    --all-groups                All groups
    --topic <name>              A topic, or some of its partitions as name:0,1; may be repeated
    --all-topics                All topics for which the group has committed offsets
    --list                      List group ids
    --describe                  Describe the offsets, members or state of groups
    --delete                    Delete groups
    --members                   Describe members
    --offsets                   Describe committed offsets (the default)
    --state [states]            Describe the state; with --list, show states and filter by these
    --type [types]              With --list, show types and filter by these
    --validate-regex <pattern>  Check whether a regular expression is valid
";

pub fn run(options: &Options) -> Outcome {
    if let Some(pattern) = options.value("validate-regex")? {
        return validate(pattern);
    }
    let action = checked_action(options)?;
    let admin = connect(options)?;
    let done = match action {
        "list" => list_groups(&admin, options),
        "describe" => describe::describe(&admin, options),
        "delete" => delete_groups(&admin, options),
        "reset-offsets" => reset_offsets(&admin, options),
        _ => delete::named_offsets(&admin, options, "topic"),
    };
    done.or_else(|failure| failure.report("consumer"))
}

fn validate(pattern: &str) -> Outcome {
    match Pattern::new(pattern, Dialect::Re2) {
        Ok(_) => println!("The regular expression `{pattern}` is valid."),
        Err(reason) => println!("The regular expression `{pattern}` is invalid: {reason}."),
    }
    Ok(())
}

fn checked_action(options: &Options) -> Outcome<&'static str> {
    options.require(&["bootstrap-server"])?;
    check::describe(options)?;
    check::any_of(options, "delete", check::GROUPS)?;
    if options.has("delete") && options.has("topic") {
        let message = "The consumer does not support topic-specific offset deletion from a consumer group.";
        return Err(Exit::Usage(message.into()));
    }
    check::delete_offsets(options)?;
    if options.has("reset-offsets") {
        if options.has("dry-run") || options.has("execute") {
            check::one_mode(options)?;
        } else {
            eprintln!(
                "WARN: No action will be performed as the --execute option is missing. In version 5.0, this command \
                 will require either --dry-run or --execute to be specified. You should add the --dry-run option \
                 explicitly if you are scripting this command and want to keep the current default behavior without \
                 prompting."
            );
        }
        check::reset(options)?;
    }
    options.exclude("group", &["all-groups", "list"])?;
    options.exclude("topic", &["list", "describe"])?;
    let action = check::one_action(options, "--reset-offsets, --delete-offsets, --validate-regex")?;
    check::availability(options).map(|()| action)
}

/// Returns the ids from `--group`, or all for `--all-groups`.
fn group_ids(admin: &Admin, options: &Options) -> Done<Vec<String>> {
    match options.has("all-groups") {
        true => Ok(listed(admin, &[], &[])?.into_iter().map(|group| group.id).collect()),
        false => Ok(options.values("group").map(str::to_owned).collect()),
    }
}

const STATES: &[&str] =
    &["Assigning", "CompletingRebalance", "Dead", "Empty", "PreparingRebalance", "Reconciling", "Stable"];

fn list_groups(admin: &Admin, options: &Options) -> Done {
    let (with_type, with_state) = (options.has("type"), options.has("state"));
    let types = list::filter(options, "type", "types", TYPES)?;
    let states = list::filter(options, "state", "state", STATES)?;
    let groups = listed(admin, &states, &types)?;
    if !with_type && !with_state {
        for group in groups {
            println!("{}", escape::name(&group.id));
        }
        return Ok(());
    }
    let width = table::width(15, groups.iter().map(|group| group.id.as_str())) + 10;
    let widths = [width, 20, 20];
    let row = |id, kind, state| {
        let cells = [Some(id), with_type.then_some(kind), with_state.then_some(state)];
        println!("{}", table::line(&cells.into_iter().flatten().collect::<Vec<_>>(), &widths));
    };
    row("GROUP", "TYPE", "STATE");
    for group in &groups {
        let kind = TYPES.iter().find(|known| known.eq_ignore_ascii_case(&group.kind));
        row(&group.id, kind.copied().unwrap_or("Unknown"), &group.state);
    }
    Ok(())
}

/// The consumer groups of all brokers, by id.
fn listed(admin: &Admin, states: &[&str], types: &[&str]) -> Done<Vec<GroupListing>> {
    let mut groups = block_on(admin.list_groups())?;
    groups.retain(|group| is_consumer_group(group, states, types));
    Ok(groups)
}

fn delete_groups(admin: &Admin, options: &Options) -> Done {
    let mut failed = Vec::new();
    let deleted = delete::each(admin, group_ids(admin, options)?, &mut failed);
    delete::print_groups("consumer", &deleted, &failed);
    Ok(())
}

fn reset_offsets(admin: &Admin, options: &Options) -> Done {
    let mut plans = Vec::new();
    for group in group_ids(admin, options)? {
        match block_on(require_inactive(admin, &group, StateFrom::Description)) {
            Err(ottla_admin::Error::GroupActive { state, .. }) => {
                reset::print_active(&group, &state);
                plans.push((group, Plan::new()));
                continue;
            }
            checked => checked?,
        }
        let plan =
            reset::plan(admin, options, GroupType::Classic, &group, || match options.has("all-topics") {
                true => reset::with_leaders(
                    admin,
                    block_on(admin.committed_offsets(&group))?.into_keys().collect(),
                ),
                false => reset::named_partitions(admin, options, "topic"),
            })?;
        if options.has("execute") {
            block_on(plan.commit(admin))?;
        }
        plans.push((group, reset::new_offsets(plan)));
    }
    reset::print_or_export(options, &plans, None);
    Ok(())
}
