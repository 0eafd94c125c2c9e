//! `kafka-streams-application-reset`: resets the offsets of a Kafka Streams application, and deletes its internal
//! topics.

use std::collections::{BTreeMap, BTreeSet};

use ottla_admin::offsets::Leaderless;
use ottla_admin::reset::{ResetPlan, ResetTo};
use ottla_admin::{groups, selection, streams};
use ottla_client::Admin;
use ottla_client::admin::GroupMember;
use ottla_client::blocking::block_on;
use ottla_client::model::{ErrorCode, TopicPartition};

use super::super::options::{Exit, Options, Outcome};
use super::super::{java, session};
use super::{Done, Failure, reset};
use crate::escape;
use crate::plan_file::{self, InvalidRow, Plan};

pub const OPTIONS: &str = "
    --application-id <id>           The application.id, which is also the group id; required
    --bootstrap-server <host:port>  The bootstrap brokers (default: localhost:9092)
    --command-config <file>         A properties file with client configs
    --config-file <file>            Deprecated name of --command-config
    --input-topics <list>           The topics whose offsets are reset, by default to the log start offset
    --intermediate-topics <list>    Deprecated: the topics whose offsets are moved to the end
    --internal-topics <list>        Delete only these of the internal topics
    --to-earliest                   Reset to the log start offset
    --to-latest                     Reset to the end offset
    --to-offset <offset>            Reset to this offset
    --to-datetime <time>            Reset to the first record at or after this time: 2026-01-31T12:00:00.000
    --by-duration <duration>        Reset to the first record not older than this: P1DT2H
    --shift-by <number>             Move the offsets forward by this number, or back if it is negative
    --from-file <file>              Reset to the offsets in a CSV file: topic,partition,offset
    --force                         Remove the remaining members of the group; stop all instances first
    --dry-run                       Print what would be done, and change nothing
";

pub const NO_APPLICATION: &str = "Missing required option(s) [application-id]";
const RESETS: &[&str] =
    &["to-offset", "to-datetime", "by-duration", "to-earliest", "to-latest", "from-file", "shift-by"];

/// A call of the tool.
struct Reset<'a> {
    admin: Admin,
    options: &'a Options,
    group: &'a str,
    inputs: Vec<&'a str>,
    intermediates: Vec<&'a str>,
    is_dry_run: bool,
    /// Whether `auto.offset.reset` puts a partition without a committed offset at its start.
    starts_at_earliest: bool,
}

pub fn run(options: &Options) -> Outcome {
    let group = options.value("application-id")?.ok_or_else(|| Exit::Usage(NO_APPLICATION.into()))?;
    RESETS.iter().try_for_each(|reset| options.exclude(reset, RESETS))?;
    options.exclude("config-file", &["command-config"])?;
    if options.has("config-file") {
        session::print_deprecation("config-file", "command-config");
    }
    let settings =
        session::optional_file(options.value("config-file")?.or(options.value("command-config")?))?;
    let reset = Reset {
        starts_at_earliest: settings
            .iter()
            .any(|(name, value)| name == "auto.offset.reset" && value == "earliest"),
        admin: session::at_brokers(options.value("bootstrap-server")?.or(Some("localhost:9092")), settings)?,
        options,
        group,
        inputs: options.list("input-topics"),
        intermediates: options.list("intermediate-topics"),
        is_dry_run: options.has("dry-run"),
    };
    match reset.run() {
        Ok(Topics::Found) => Ok(()),
        Ok(Topics::Missing) => Err(Exit::Status(1)),
        Err(Failure::Usage(message) | Failure::Fatal(message) | Failure::Message(message)) => {
            Err(Exit::Failed(format!("ERROR: {message}")))
        }
        Err(Failure::Request(error) | Failure::Nested(error)) => {
            Err(Exit::Failed(format!("ERROR: {}", java::exception(&error))))
        }
    }
}

/// Whether all input and intermediate topics exist.
enum Topics {
    Found,
    Missing,
}

/// Formats a list as Java does.
fn bracketed(items: &[&str]) -> String {
    format!("[{}]", items.join(", "))
}

impl Reset<'_> {
    fn run(&self) -> Done<Topics> {
        self.require_no_members()?;
        if self.is_dry_run {
            println!(
                "----Dry run displays the actions which will be performed when running Streams Reset Tool----"
            );
        }
        let metadata = block_on(self.admin.metadata())?;
        let mut topics = selection::all_topics(&metadata);
        topics.retain(|topic| !topic.is_internal);
        let names: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
        let found = self.announce_topics(&names);
        topics.retain(|topic| self.is_named(&topic.name));
        if !topics.is_empty() {
            self.reset_offsets(topics.into_iter().flat_map(selection::partitions_of).collect())?;
        }
        self.delete_internal_topics(names).map(|()| found)
    }

    fn is_named(&self, topic: &str) -> bool {
        self.inputs.contains(&topic) || self.intermediates.contains(&topic)
    }

    /// Fails if the group has members, unless `--force` removes them. Those of a streams group cannot be removed.
    fn require_no_members(&self) -> Done {
        let (admin, group) = (&self.admin, self.group);
        let members: Vec<GroupMember> = match block_on(admin.describe_group(group)) {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {
                return self.require_no_streams_members();
            }
            described => described?.members,
        };
        if members.is_empty() {
            return Ok(());
        }
        if !self.options.has("force") {
            let ids: Vec<_> = members.iter().map(|member| member.id.as_str()).collect();
            return Err(Failure::Fatal(format!(
                "java.lang.IllegalStateException: Consumer group '{group}' is still active and has following members: \
                 {}. Make sure to stop all running application instances before running the reset tool. You can use \
                 option '--force' to remove active members from the group.",
                escape::line(&bracketed(&ids))
            )));
        }
        println!("Force deleting all active members in the group: {group}");
        if self.is_dry_run {
            return Ok(());
        }
        let members = block_on(groups::removable_members(admin, group, &[]))?;
        let failures = block_on(admin.remove_members(group, &members))?.into_iter().filter_map(Result::err);
        // An unknown member has left by itself.
        let mut failures = failures.filter(|error| error.code() != Some(ErrorCode::UnknownMemberId));
        failures.next().map_or(Ok(()), |error| Err(error.into()))
    }

    fn require_no_streams_members(&self) -> Done {
        match block_on(self.admin.describe_streams_group(self.group)) {
            Ok(group) if !group.members.is_empty() => Err(Failure::Fatal(format!(
                "Streams group '{}' is still active. Stop all application instances, and wait until their sessions \
                 have expired.",
                self.group
            ))),
            Err(error) if error.code() != Some(ErrorCode::GroupIdNotFound) && !error.is_unsupported() => {
                Err(error.into())
            }
            _ => Ok(()),
        }
    }

    /// Prints the topics that the options name, and those of them that are not among `existing`.
    fn announce_topics(&self, existing: &[&str]) -> Topics {
        if self.options.has("intermediate-topics") {
            println!("WARN: `--intermediate-topics` is deprecated and will be removed in a future release");
        }
        if self.inputs.is_empty() && self.intermediates.is_empty() {
            println!("No input or intermediate topics specified. Skipping seek.");
        }
        let kinds = [
            (&self.inputs, "input", "Reset-offsets", "Topic: "),
            (&self.intermediates, "intermediate", "Seek-to-end", "Topic:"),
        ];
        for (topics, kind, action, _) in kinds.iter().filter(|(topics, ..)| !topics.is_empty()) {
            println!("{action} for {kind} topics {}", bracketed(topics));
        }
        let mut found = Topics::Found;
        for (topics, kind, _, prefix) in kinds {
            let missing: Vec<_> = topics.iter().filter(|topic| !existing.contains(topic)).collect();
            if !missing.is_empty() {
                println!("Following {kind} topics are not found, skipping them");
                missing.iter().for_each(|topic| println!("{prefix}{topic}"));
                found = Topics::Missing;
            }
        }
        found
    }

    fn reset_offsets(&self, partitions: Vec<TopicPartition>) -> Done {
        let (inputs, intermediates) =
            partitions.into_iter().partition(|of| self.inputs.contains(&&*of.topic));
        let [inputs, intermediates] = [inputs, intermediates]
            .map(|partitions| java::hash_order_by(java::DEFAULT_CAPACITY, partitions, java::partition_hash));
        let (group, mut plan) = (self.group, self.plan(&intermediates, &ResetTo::Latest)?);
        if !inputs.is_empty() {
            println!("Following input topics offsets will be reset to (for consumer group {group})");
            plan.partitions.extend(self.plan_inputs(&inputs)?.partitions);
            for of in &inputs {
                println!(
                    "Topic: {} Partition: {} Offset: {}",
                    of.topic, of.partition, plan.partitions[of].new
                );
            }
        }
        if !intermediates.is_empty() {
            println!(
                "Following intermediate topics offsets will be reset to end (for consumer group {group})"
            );
            intermediates.iter().for_each(|of| println!("Topic: {}", of.topic));
        }
        if !self.is_dry_run {
            block_on(plan.commit(&self.admin))?;
        }
        println!("Done.");
        Ok(())
    }

    fn plan(&self, partitions: &[TopicPartition], to: &ResetTo) -> Done<ResetPlan> {
        Ok(block_on(ResetPlan::new(&self.admin, self.group, partitions, to, Leaderless::Wait))?)
    }

    /// Computes the new offsets of the input topics, and prints why one differs from the requested offset.
    fn plan_inputs(&self, inputs: &[TopicPartition]) -> Done<ResetPlan> {
        let options = self.options;
        let ends = self.plan(inputs, &ResetTo::Latest)?;
        let to = match RESETS.iter().copied().find(|reset| options.has(reset)) {
            Some("to-latest") => return Ok(ends),
            Some(reset @ ("to-datetime" | "by-duration")) => ResetTo::Time(reset::time(options, reset)?),
            Some(reset @ "to-offset") => ResetTo::Offset(options.number(reset)?.unwrap_or_default()),
            Some("from-file") => ResetTo::Offsets(self.offsets_in_file(inputs)?),
            Some(reset @ "shift-by") => {
                let by: i64 = options.number(reset)?.unwrap_or_default();
                let default = if self.starts_at_earliest { ResetTo::Earliest } else { ResetTo::Latest };
                let positions = self.plan(inputs, &default)?.partitions.into_iter();
                ResetTo::Offsets(
                    positions.map(|(of, at)| (of, at.old.unwrap_or(at.new).saturating_add(by))).collect(),
                )
            }
            _ => return self.plan(inputs, &ResetTo::Earliest),
        };
        let (starts, plan) = (self.plan(inputs, &ResetTo::Earliest)?, self.plan(inputs, &to)?);
        for of in inputs {
            let [start, end, new] = [&starts, &ends, &plan].map(|plan| plan.partitions[of].new);
            let (offset, comparison) = match (plan.partitions[of].requested, &to) {
                (None, _) => {
                    println!(
                        "Partition {} from topic {} is empty, without a committed record. Falling back to latest \
                         known offset.",
                        of.partition, of.topic
                    );
                    continue;
                }
                (_, ResetTo::Time(_)) => continue,
                (Some(offset), _) if offset >= end => (offset, "higher than latest"),
                (Some(offset), _) if offset <= start => (offset, "lower than earliest"),
                _ => continue,
            };
            println!("New offset ({offset}) is {comparison} offset. Value will be set to {new}");
        }
        Ok(plan)
    }

    /// Reads `--from-file`, which must list exactly the partitions of the input topics.
    fn offsets_in_file(&self, inputs: &[TopicPartition]) -> Done<Plan> {
        let path = self.options.value("from-file")?.unwrap_or_default();
        let failed = |cause: String| Failure::Fatal(format!("Resetting offsets failed. {path}: {cause}"));
        let text = crate::text::read(path).map_err(|error| failed(error.to_string()))?;
        let mut plans: BTreeMap<_, _> =
            plan_file::parse(&text, Some(self.group)).map_err(|InvalidRow { line, text }| {
                failed(format!("line {line}, `{text}`, is not topic,partition,offset"))
            })?;
        let plan = plans.remove(self.group).unwrap_or_default();
        let (listed, inputs) = (BTreeSet::from_iter(plan.keys()), BTreeSet::from_iter(inputs));
        if let Some(of) = listed.symmetric_difference(&inputs).next() {
            let problem =
                if listed.contains(of) { "is not a partition of an input topic" } else { "has no offset" };
            return Err(failed(format!("{of} {problem}")));
        }
        Ok(plan)
    }

    fn delete_internal_topics(&self, existing: Vec<&str>) -> Done {
        let mut inferred = java::hash_order_with(java::DEFAULT_CAPACITY, existing, |topic| topic);
        inferred.retain(|topic| streams::has_internal_name(self.group, topic) && !self.is_named(topic));
        let specified = self.options.list("internal-topics");
        if !specified.iter().all(|topic| inferred.contains(topic)) {
            return Err(Failure::Fatal(
                "java.lang.IllegalArgumentException: Invalid topic specified in the --internal-topics option. Ensure \
                 that the topics specified are all internal topics. Do a dry run without the --internal-topics option \
                 to see the list of all internal topics that can be deleted."
                    .into(),
            ));
        }
        let (kind, topics) =
            if specified.is_empty() { ("inferred", inferred) } else { ("specified", specified) };
        println!("Deleting {kind} internal topics {}", bracketed(&topics));
        let mut has_failed = false;
        for topic in BTreeSet::from_iter(topics).into_iter().filter(|_| !self.is_dry_run) {
            if let Err(error) = block_on(self.admin.delete_topic(topic)) {
                eprintln!("ERROR: deleting topic {topic}\n{}", java::exception(&error));
                has_failed = true;
            }
        }
        if has_failed {
            return Err(Failure::Fatal("Encountered an error deleting one or more topics".into()));
        }
        println!("Done.");
        Ok(())
    }
}
