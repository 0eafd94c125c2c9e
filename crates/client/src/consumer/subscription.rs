//! What a consumer reads: a manual assignment, or a subscription to topics or a pattern.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use ottla_model::{ErrorCode, TopicPartition};
use ottla_patterns::{Dialect, Pattern};

use super::Consumer;
use super::command::Command;
use super::config::Protocol;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::state::metadata::Metadata;

pub(super) enum Subscription {
    None,
    Assigned,
    Topics(Vec<Arc<str>>),
    /// A regular expression that the coordinator evaluates.
    Regex,
    Matching {
        matches: Box<dyn Fn(&str) -> bool + Send + Sync>,
        known: BTreeSet<Arc<str>>,
        seen: Arc<Metadata>,
    },
}

impl Subscription {
    /// Returns whether the group assigns the partitions.
    pub fn uses_group(&self) -> bool {
        !matches!(self, Self::None | Self::Assigned)
    }
}

impl Consumer {
    /// Assigns partitions manually, without joining a group. Replaces the previous assignment.
    ///
    /// Partitions that remain assigned keep their positions. With automatic commits, the positions of removed
    /// partitions are committed in the background.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the consumer has a subscription.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<()> {
        if self.subscription.uses_group() {
            return Err(Error::invalid(
                "cannot assign partitions to a subscribed consumer; unsubscribe first",
            ));
        }
        self.subscription = Subscription::Assigned;
        if self.shared.subscribed.swap(false, Ordering::AcqRel) {
            // Drop any partitions that the group assigned just as the consumer left it.
            self.shared.set_assignment(&BTreeSet::new());
        }
        let partitions: BTreeSet<TopicPartition> = partitions.into_iter().collect();
        if self.shared.config.auto_commit_interval.is_some() {
            // Commit only removed partitions: the application may still be processing records of the others.
            let mut gone = self.shared.consumed();
            gone.retain(|partition, _| !partitions.contains(partition));
            drop(self.shared.send_commit(gone));
        }
        self.shared.interest.want_only(partitions.iter().map(|partition| partition.topic.clone()));
        self.shared.set_assignment(&partitions);
        Ok(())
    }

    /// Subscribes to topics, replacing the previous subscription. The consumer joins its group when it polls.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `group.id` is not set, `topics` is empty, a name is empty or longer than 32767 bytes, or
    /// partitions are assigned manually.
    pub fn subscribe<T: AsRef<str>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<()> {
        self.check_subscribable()?;
        let topics = checked_topics(topics)?;
        self.shared.interest.want_only(topics.iter().cloned());
        self.subscription = Subscription::Topics(topics.clone());
        self.shared.subscribed.store(true, Ordering::Release);
        self.shared.send_command(Command::Subscribe(topics));
        Ok(())
    }

    /// Subscribes to all topics whose entire name matches a [regular expression](https://docs.rs/regex), like a
    /// `Pattern` subscription in the Java client: `orders-.*` does not match `old-orders-1`. See also
    /// [`Self::subscribe_matching`] and [`Self::subscribe_regex`].
    ///
    /// # Errors
    /// [`Error::Invalid`] if the pattern is invalid (look-around and backreferences are not supported), `group.id` is
    /// not set, or partitions are assigned manually.
    pub fn subscribe_pattern(&mut self, pattern: &str) -> Result<()> {
        let whole = Pattern::new(pattern, Dialect::Rust)
            .map_err(|reason| Error::invalid(format!("invalid topic pattern {pattern:?}: {reason}")))?;
        self.subscribe_matching(move |topic| whole.matches_name(topic) == Ok(true))
    }

    /// Subscribes to all topics whose entire name matches a regular expression in
    /// [RE2 syntax](https://github.com/google/re2/wiki/Syntax). The coordinator evaluates it, so the consumer does not
    /// need the metadata of all topics. If it is invalid, a poll fails with INVALID_REGULAR_EXPRESSION.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `group.protocol` is not `consumer`, `regex` is empty, `group.id` is not set, or partitions
    /// are assigned manually.
    pub fn subscribe_regex(&mut self, regex: &str) -> Result<()> {
        self.check_subscribable()?;
        if self.shared.config.protocol == Protocol::Classic {
            return Err(Error::invalid(
                "subscribe_regex requires group.protocol=consumer; use subscribe_pattern with the classic protocol",
            ));
        }
        if regex.is_empty() {
            return Err(Error::invalid(
                "cannot subscribe to an empty regular expression; use unsubscribe instead",
            ));
        }
        self.shared.interest.want_only([]);
        self.subscription = Subscription::Regex;
        self.shared.subscribed.store(true, Ordering::Release);
        self.shared.send_command(Command::SubscribeRegex(regex.into()));
        Ok(())
    }

    /// Subscribes to all topics whose name `matches` accepts, and follows topics as they are created and deleted.
    /// Internal topics are included only with `exclude.internal.topics=false`.
    ///
    /// # Errors
    /// [`Error::Invalid`] if `group.id` is not set or partitions are assigned manually.
    pub fn subscribe_matching(
        &mut self,
        matches: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Result<()> {
        self.check_subscribable()?;
        let before = self.shared.client.metadata();
        self.shared.interest.want_all();
        self.shared.subscribed.store(true, Ordering::Release);
        let (known, seen) = match std::mem::replace(&mut self.subscription, Subscription::None) {
            // The metadata contains all topics only after the next update.
            Subscription::Topics(topics) => (topics.into_iter().collect(), before),
            // No topic has the empty name, so the first match replaces the regular expression even if it finds nothing.
            Subscription::Regex => (BTreeSet::from([Arc::from("")]), before),
            Subscription::Matching { known, .. } => (known, Arc::default()),
            Subscription::None | Subscription::Assigned => (BTreeSet::new(), Arc::default()),
        };
        self.subscription = Subscription::Matching { matches: Box::new(matches), known, seen };
        Ok(())
    }

    fn check_subscribable(&self) -> Result<()> {
        match self.subscription {
            _ if self.shared.group.is_none() => Err(Error::invalid("subscribing requires a group.id")),
            Subscription::Assigned => Err(Error::invalid(
                "cannot subscribe while partitions are assigned manually; unsubscribe first",
            )),
            _ => Ok(()),
        }
    }

    /// Clears the subscription or manual assignment and leaves the group. Like [`Self::close`], it first commits if
    /// automatic commits are enabled, and notifies the listener that the partitions are revoked.
    ///
    /// # Errors
    /// Returns the error of that commit. The consumer is unsubscribed even then.
    pub async fn unsubscribe(&mut self) -> Result<()> {
        let committed = self.give_up_all().await;
        self.shared.interest.want_only([]);
        self.shared.set_assignment(&BTreeSet::new());
        if std::mem::replace(&mut self.subscription, Subscription::None).uses_group() {
            self.shared.send_command(Command::Subscribe(Vec::new()));
        }
        committed
    }

    /// Re-evaluates a pattern subscription if the metadata has changed.
    pub(super) fn match_topics(&mut self) {
        let Subscription::Matching { matches, known, seen } = &mut self.subscription else { return };
        let metadata = self.shared.client.metadata();
        if Arc::ptr_eq(seen, &metadata) {
            return;
        }
        let internal = !self.shared.config.exclude_internal;
        let matching = metadata
            .topics
            .values()
            .filter(|topic| topic.error.is_none() && (internal || !topic.is_internal));
        let topics: BTreeSet<Arc<str>> =
            matching.map(|topic| topic.name.clone()).filter(|topic| matches(topic)).collect();
        *seen = metadata;
        if topics != *known {
            known.clone_from(&topics);
            if topics.is_empty() {
                // The consumer is about to leave the group, so this is the last opportunity to commit.
                self.next_auto_commit = Instant::now();
                self.auto_commit();
            }
            self.shared.send_command(Command::Subscribe(topics.into_iter().collect()));
        }
    }

    /// Returns a non-retriable metadata error of a subscribed or assigned topic.
    pub(super) fn check_topics(&mut self) -> Result<()> {
        self.topic_errors.check(&self.shared.client, || match &self.subscription {
            Subscription::Topics(topics) => topics.iter().cloned().collect(),
            Subscription::Assigned => self.shared.assignment().into_iter().map(|of| of.topic).collect(),
            Subscription::None | Subscription::Regex | Subscription::Matching { .. } => BTreeSet::new(),
        })
    }
}

/// Returns the topics of a subscription, or [`Error::Invalid`] if there are none or a name cannot be sent.
pub(super) fn checked_topics<T: AsRef<str>>(topics: impl IntoIterator<Item = T>) -> Result<Vec<Arc<str>>> {
    let topics: Vec<Arc<str>> = topics.into_iter().map(|topic| Arc::from(topic.as_ref())).collect();
    if let Some(wrong) = topics.iter().find(|topic| topic.is_empty() || topic.len() > i16::MAX as usize) {
        return Err(Error::invalid(format!("invalid topic name {wrong:?}")));
    }
    if topics.is_empty() {
        return Err(Error::invalid("cannot subscribe to an empty list of topics; use unsubscribe instead"));
    }
    Ok(topics)
}

/// The topic errors in the metadata that the application has already received.
#[derive(Default)]
pub(super) struct TopicErrors {
    /// The metadata that was checked last.
    checked: Arc<Metadata>,
    failed: BTreeSet<Arc<str>>,
}

impl TopicErrors {
    /// Returns a non-retriable error of one of the topics. Each is reported once, until the topic's metadata changes.
    pub fn check(&mut self, client: &Client, topics: impl FnOnce() -> BTreeSet<Arc<str>>) -> Result<()> {
        let metadata = client.metadata();
        if Arc::ptr_eq(&self.checked, &metadata) {
            return Ok(());
        }
        let error = |topic: Arc<str>| Some((topic.clone(), metadata.topic(&topic)?.error?));
        let mut failed: BTreeMap<Arc<str>, ErrorCode> = topics().into_iter().filter_map(error).collect();
        if failed.values().any(|code| code.is_retriable() || *code == ErrorCode::TopicAuthorizationFailed) {
            client.poll_for_missing_metadata();
        }
        failed.retain(|_, code| !code.is_retriable());
        self.failed.retain(|topic| failed.contains_key(topic));
        for (topic, code) in failed {
            if self.failed.insert(topic.clone()) {
                return Err(Error::broker(code, Some(topic)));
            }
        }
        self.checked = metadata;
        Ok(())
    }
}
