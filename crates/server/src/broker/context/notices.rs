//! The conditions of a node that `cluster health` reports until the part that has found them clears them.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// What a notice is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    /// A listener that the node has started without. Its clients have no way to this broker.
    ListenerAtStart(String),
    /// A listener that was added later.
    AddedListener(String),
    /// The hosted services refuse the tokens of an identity provider.
    Tokens,
    /// A group's dead letters from a topic's partition wait.
    DeadLetters { group: String, topic: String, partition: i32 },
}

#[derive(Default)]
pub struct Notices(Mutex<BTreeMap<Subject, String>>);

/// A notice that is cleared when this is dropped.
pub struct Scoped<'a>(&'a Notices, Subject);

impl Scoped<'_> {
    pub fn set(&self, message: String) {
        self.0.set(self.1.clone(), message);
    }
}

impl Drop for Scoped<'_> {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}

impl Notices {
    pub fn scoped(&self, subject: Subject) -> Scoped<'_> {
        Scoped(self, subject)
    }

    pub fn set(&self, subject: Subject, message: String) {
        self.0.lock().insert(subject, message);
    }

    pub fn clear(&self, is_over: impl Fn(&Subject) -> bool) {
        self.0.lock().retain(|subject, _| !is_over(subject));
    }

    pub fn all(&self) -> BTreeMap<Subject, String> {
        self.0.lock().clone()
    }
}
