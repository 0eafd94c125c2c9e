//! Starts mirroring topics, and aligns those that already have records: for `start` and `recover`.
//!
//! Each has a plan, which shows what would be deleted and changes no topic, and then applies it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_admin::{Error, Result, selection};
use ottla_client::Admin;
use ottla_metadata::configs::mirrors::{self, MirrorState};
use ottla_mirroring::patterns::{self, Patterns, TOPICS_INCLUDE};
use ottla_mirroring::status::some_of;
use ottla_mirroring::status::{Finding, HELD, Items};
use tokio::time::Instant;

use crate::changes::{TopicEdit, edit_topics, list_edit, request_round, sync_after};
use crate::preview::Preview;
use crate::rejected;
use crate::view::{Mirror, Partition, Topic};

/// How long a command waits for its topics to be `MIRRORING`.
const ALIGNMENT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long it waits for them while the rounds of the sync loop have errors.
const FAILING_FOR_MAX: Duration = Duration::from_secs(20);

/// What `start` does with a topic that exists in both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    /// Leaves it alone, and rejects its name.
    Keep,
    /// Deletes its records that the source does not have, and mirrors it.
    Truncate,
}

/// The topics that a `start` or a `recover` selects.
#[derive(Clone, Debug)]
pub struct StartPlan {
    mirror: Mirror,
    /// The expressions to add to `topics.include`. There are none for a recovery.
    expressions: Vec<String>,
    /// The topics to align, with their current states.
    pub aligned: BTreeMap<String, Option<MirrorState>>,
    /// The topics that the source has re-created.
    recreated: Items,
    /// What mirroring those topics would delete.
    pub preview: Preview,
    /// The stopped topics that have been deleted here, and that the mirror is to copy again.
    revived: Vec<String>,
}

/// The result of a [`StartPlan`].
#[derive(Clone, Debug, Default)]
pub struct Started {
    /// The selected topics that belong to the mirror or have failed, each with whether it has changed.
    pub topics: BTreeMap<String, Result<bool>>,
    /// What else the operator should know.
    pub warnings: Vec<String>,
}

impl StartPlan {
    /// Plans to mirror the topics that `arguments` select, or else those of `topics.include`.
    pub async fn start(admin: &Admin, name: &str, arguments: &[String], existing: Existing) -> Result<Self> {
        let mirrors = Mirror::list(admin).await?;
        let mirror =
            mirrors.iter().find(|it| it.name == name).ok_or_else(|| Error::UnknownMirror(name.into()))?;
        let expressions = if arguments.is_empty() {
            mirror.expressions(TOPICS_INCLUDE)
        } else {
            patterns::of_arguments(arguments)
        };
        if expressions.is_empty() {
            return rejected(format!("mirror {name} has no {TOPICS_INCLUDE}; name the topics to mirror"));
        }
        let (chosen, selection) = (Patterns::new(&expressions).map_err(Error::Mirror)?, mirror.selection()?);
        let is_named = |topic: &str| !arguments.is_empty() && chosen.names().contains(topic);
        if let Some(topic) = chosen.names().iter().find(|it| is_named(it) && selection.excludes_topic(it)) {
            return rejected(format!("topic {topic} is internal, or in the mirror's topics.exclude"));
        }
        let (metadata, mut aligned) = (admin.metadata().await?, BTreeMap::new());
        for topic in selection::all_topics(&metadata).into_iter().map(|topic| &*topic.name) {
            let owner = mirrors.iter().find_map(|it| Some((&it.name, it.topics.get(topic)?.state)));
            match owner.filter(|(_, state)| state.is_read_only()) {
                _ if !chosen.matches(topic) || selection.excludes_topic(topic) => {}
                Some((other, _)) if other != name && is_named(topic) => {
                    return rejected(format!("topic {topic} belongs to mirror {other}; stop it there first"));
                }
                Some((_, MirrorState::Stopping)) if is_named(topic) => {
                    return rejected(format!("topic {topic} is being stopped; try again when it is STOPPED"));
                }
                Some(_) => {}
                None if existing == Existing::Truncate => {
                    aligned.insert(topic.to_owned(), owner.map(|(_, state)| state));
                }
                None if is_named(topic) => return rejected(Finding::TopicsConflicting.about([topic])),
                None => {}
            }
        }
        let is_revived =
            |it: &&str| chosen.names().contains(*it) || existing == Existing::Truncate && chosen.matches(it);
        let revived = stopped_names(mirror).filter(is_revived).map(str::to_owned).collect();
        let mut plan = Self {
            mirror: mirror.clone(),
            revived,
            expressions,
            aligned,
            recreated: Items::default(),
            preview: Preview::default(),
        };
        if !plan.aligned.is_empty() {
            let missing = plan.inspect(admin, plan.expressions.join(",")).await?;
            if let Some(topic) = missing.iter().find(|topic| is_named(topic)) {
                return rejected(Finding::TopicsMissing.about([topic]));
            }
            plan.aligned.retain(|topic, _| !missing.contains(topic));
            plan.preview = plan.compare(admin).await?;
        }
        Ok(plan)
    }

    /// Plans to align the topics with failed partitions, among those that `arguments` select.
    pub async fn recover(admin: &Admin, name: &str, arguments: &[String]) -> Result<Self> {
        let mirror = Mirror::fetch(admin, name).await?;
        let mut aligned = BTreeMap::new();
        for (name, topic) in mirror.choose(arguments)? {
            match topic.state {
                MirrorState::Mirroring | MirrorState::LogAlignment if topic.has_failed() => {
                    aligned.insert(name.to_owned(), Some(topic.state));
                }
                MirrorState::Mirroring => {}
                MirrorState::Paused if topic.has_failed() => {
                    return rejected(format!("topic {name} is PAUSED; resume it, and then recover it"));
                }
                state if topic.has_failed() || arguments.iter().any(|argument| argument == name) => {
                    return rejected(format!(
                        "topic {name} is {state}; only a MIRRORING topic can be recovered"
                    ));
                }
                _ => {}
            }
        }
        let (expressions, recreated, preview, revived) = Default::default();
        let mut plan = Self { mirror, expressions, aligned, recreated, preview, revived };
        if !plan.aligned.is_empty() {
            let missing = plan.inspect(admin, String::new()).await?;
            if !missing.is_empty() {
                return rejected(
                    Finding::TopicsMissing.about(missing) + "; `stop --force` keeps their records",
                );
            }
            plan.preview = plan.compare(admin).await?;
        }
        Ok(plan)
    }

    /// Rejects a loop of mirrors, and returns the topics to align that the source lacks.
    async fn inspect(&mut self, admin: &Admin, inspected: String) -> Result<BTreeSet<String>> {
        let is_temporary = !inspected.is_empty();
        let mirror = sync_after(admin, &self.mirror, Vec::new(), inspected).await?;
        if is_temporary {
            request_round(admin, &mirror, Vec::new(), String::new()).await?;
        }
        mirror.require_no(Finding::Source)?;
        let looped = mirror.finding(Finding::TopicsLooped).unwrap_or_default();
        if looped.omitted > 0 || self.aligned.keys().any(|topic| looped.has(topic)) {
            return rejected(Finding::TopicsLooped.describe(&looped) + "; stop them in the source first");
        }
        let shrunk = mirror.finding(Finding::TopicsShrunk).unwrap_or_default();
        if self.aligned.keys().any(|topic| shrunk.has(topic)) {
            return rejected(
                Finding::TopicsShrunk.about(self.aligned.keys().filter(|topic| shrunk.has(topic))),
            );
        }
        self.recreated = mirror.finding(Finding::TopicsRecreated).unwrap_or_default();
        let missing = mirror.finding(Finding::TopicsMissing).unwrap_or_default();
        Ok(self.aligned.keys().filter(|topic| missing.has(topic)).cloned().collect())
    }

    async fn compare(&self, admin: &Admin) -> Result<Preview> {
        let topics: Vec<_> = self.aligned.keys().map(String::as_str).collect();
        let preview = Preview::of(admin, &self.mirror, &topics).await?;
        preview.require_idle_groups(admin).await.map(|()| preview)
    }

    /// Fails if the plan would now delete more than its preview has shown.
    pub async fn require_current(&self, admin: &Admin) -> Result<()> {
        match self.preview.covers(&self.compare(admin).await?) {
            true => Ok(()),
            false => rejected(
                "more would be deleted now than was shown, so nothing was changed; stop the producers of these topics \
                 here, or pass --yes",
            ),
        }
    }

    /// Applies the plan, and waits until its topics are `MIRRORING` or have failed.
    pub async fn apply(self, admin: &Admin) -> Result<Started> {
        let (name, mut started) = (&self.mirror.name, Started::default());
        let (metadata, mut adoptions) = (admin.client().metadata(), Vec::new());
        for (topic, state) in &self.aligned {
            let mut edits = Vec::new();
            let is_recreated = self.recreated.has(topic) || self.recreated.omitted > 0;
            if is_recreated || state.is_none_or(|state| !state.is_read_only()) {
                // Without an id, the leaders accept any topic of the source, and groups get its offsets.
                edits = vec![
                    (mirrors::NAME.to_owned(), Some(name.clone())),
                    (mirrors::SOURCE_TOPIC_ID.to_owned(), None),
                ];
            }
            let count = metadata.topic(topic).map_or(1, |it| it.partitions.len());
            adoptions.push(TopicEdit::new(topic, count, edits).with_state(*state, MirrorState::LogAlignment));
        }
        let results = edit_topics(admin, adoptions).await.into_iter();
        started
            .topics
            .extend(results.map(|(topic, result)| (topic, result.map(|()| true).map_err(Error::from))));
        let synced = self.include(admin).await?;
        let chosen = Patterns::new(&self.expressions).map_err(Error::Mirror)?;
        let is_chosen = |topic: &str| chosen.matches(topic) || self.aligned.contains_key(topic);
        let is_new =
            |topic: &str| self.aligned.contains_key(topic) || !self.mirror.topics.contains_key(topic);
        let has_begun = |it: Partition| {
            it.lag.is_some() || it.error.is_some() || it.topic_state != MirrorState::Mirroring
        };
        let is_pending = |(name, topic): &(&String, &Topic)| {
            let is_ready = topic.state != MirrorState::LogAlignment
                && topic.is_reported()
                && topic.rows(name).all(has_begun);
            is_chosen(name) && is_new(name) && !is_ready && !topic.has_failed()
        };
        let mut failing_since = None;
        let is_done = |mirror: &Mirror| {
            failing_since =
                mirror.finding(Finding::Errors).map(|_| failing_since.unwrap_or_else(Instant::now));
            failing_since.is_some_and(|since| since.elapsed() > FAILING_FOR_MAX)
                || mirror.finding(Finding::Source).is_some()
                || !mirror.topics.iter().any(|it| is_pending(&it))
        };
        let mirror =
            Mirror::wait(admin, name, "the topics to be MIRRORING", ALIGNMENT_TIMEOUT, is_done).await?;
        let mirror = mirror.unwrap_or(synced);
        if let Some(items) = mirror.finding(Finding::Source) {
            return rejected(Finding::Source.describe(&items) + "; the mirror starts the topics when it can");
        }
        let mut conflicting = mirror.finding(Finding::TopicsConflicting).unwrap_or_default().listed;
        for (name, topic) in mirror.topics.iter().filter(|(name, _)| is_chosen(name)) {
            let failure = topic.rows(name).find(|it| it.is_failed && is_new(name));
            let outcome = match failure {
                Some(it) => rejected(format!("{} is FAILED: {}", it.of, it.error.unwrap_or_default())),
                None if topic.state == MirrorState::Stopped => {
                    conflicting.push(name.clone());
                    continue;
                }
                None => Ok(is_new(name)),
            };
            if started.topics.get(name).is_none_or(Result::is_ok) {
                started.topics.insert(name.clone(), outcome);
            }
        }
        for item in mirror.finding(Finding::TopicsFailed).unwrap_or_default().listed {
            if let Some((topic, cause)) = item.split_once(": ").filter(|(topic, _)| is_chosen(topic)) {
                started.topics.insert(topic.to_owned(), rejected(cause));
            }
        }
        let listed = |finding| (finding, mirror.finding(finding).unwrap_or_default().listed);
        let skipped = [listed(Finding::TopicsLooped), (Finding::TopicsConflicting, conflicting)];
        let others = [Finding::TopicsMissing, Finding::ConfigsDenied, Finding::ConfigsDurability].map(listed);
        for (finding, mut topics) in skipped.into_iter().chain(others) {
            topics.retain(|topic| is_chosen(topic));
            match topics.is_empty() {
                true => {}
                false if finding < Finding::TopicsMissing && started.topics.is_empty() => {
                    return rejected(finding.about(topics));
                }
                false => started.warnings.push(finding.about(topics)),
            }
        }
        let stopped: Vec<_> = stopped_names(&mirror).filter(|topic| is_chosen(topic)).collect();
        if !stopped.is_empty() {
            let names = some_of(stopped);
            started
                .warnings
                .push(format!("these topics were stopped, and are copied again only if named: {names}"));
        }
        let mut rows = mirror.partitions().filter(|it| is_chosen(&it.of.topic) && !it.is_failed);
        started
            .warnings
            .extend(rows.find_map(|it| Some(format!("{} is not being copied: {}", it.of, it.error?))));
        let pending: Vec<_> = mirror.topics.iter().filter(is_pending).map(|(name, _)| name).collect();
        if !pending.is_empty() {
            started.warnings.push(format!("these topics are not being copied yet: {}", some_of(pending)));
            started.warnings.extend(mirror.finding(Finding::Errors).map(|it| Finding::Errors.describe(&it)));
        }
        Ok(started)
    }

    /// Adds the expressions to `topics.include`, and returns the mirror after a round of the sync loop with them.
    async fn include(&self, admin: &Admin) -> Result<Mirror> {
        let mut mirror = Mirror::fetch(admin, &self.mirror.name).await?;
        // A concurrent command can overwrite the lists.
        for _ in 0..5 {
            let (mut included, mut held) = (mirror.expressions(TOPICS_INCLUDE), mirror.expressions(HELD));
            let added: BTreeSet<_> =
                self.expressions.iter().filter(|it| !included.contains(it)).cloned().collect();
            included.extend(added);
            held.retain(|it| !self.expressions.contains(it));
            let mut edits = vec![list_edit(TOPICS_INCLUDE, &included), list_edit(HELD, &held)];
            edits.extend(
                self.revived.iter().map(|topic| (format!("{}{topic}", mirrors::STOPPED_PREFIX), None)),
            );
            mirror = sync_after(admin, &mirror, edits, String::new()).await?;
            let (included, held) = (mirror.expressions(TOPICS_INCLUDE), mirror.expressions(HELD));
            if self.expressions.iter().all(|it| included.contains(it) && !held.contains(it)) {
                return Ok(mirror);
            }
        }
        Err(Error::ListContended(TOPICS_INCLUDE))
    }
}

/// Returns the stopped topics that have been deleted here, or have left the mirror in another way.
fn stopped_names(mirror: &Mirror) -> impl Iterator<Item = &str> {
    mirror.configs.keys().filter_map(|key| key.strip_prefix(mirrors::STOPPED_PREFIX))
}
