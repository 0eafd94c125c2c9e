//! The error for a payload or a value, which collects the path to its field while it is returned.

use std::fmt;

use super::model::Types;
use crate::format::PayloadError;
use crate::limits::PAYLOAD_DEPTH_MAX;

/// The reason why a value does not fit. It is boxed, so that results on the fast path fit in registers.
#[derive(Clone, Debug)]
pub struct Fault(Box<Details>);

#[derive(Clone, Debug)]
struct Details {
    reason: String,
    /// The steps to the value, from the innermost.
    path: Vec<String>,
}

impl Fault {
    #[cold]
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(Details { reason: reason.to_string(), path: Vec::new() }.into())
    }

    #[cold]
    pub fn too_deep() -> Self {
        Self::new(format_args!("the value is nested more than {PAYLOAD_DEPTH_MAX} deep"))
    }

    #[cold]
    pub fn in_field(self, name: &str) -> Self {
        self.within(format!(".{name:.100}"))
    }

    #[cold]
    pub fn in_item(self, index: usize) -> Self {
        self.within(format!("[{index}]"))
    }

    #[cold]
    pub fn in_entry(self, key: &str) -> Self {
        self.within(format!("[{:?}]", format!("{key:.100}")))
    }

    fn within(mut self, step: String) -> Self {
        self.0.path.push(step);
        self
    }

    /// Returns the number of steps in the path.
    pub fn depth(&self) -> usize {
        self.0.path.len()
    }

    /// Returns the message without a path.
    pub fn into_reason(self) -> PayloadError {
        PayloadError(self.0.reason)
    }

    /// Returns a message such as `Order.items[2].price: expected an int, found "x"`.
    pub fn into_error(self, types: &Types) -> PayloadError {
        let Details { reason, path } = *self.0;
        let root = types[types.root].named.as_ref().map_or("value", |named| named.name.short());
        let path: String = path.into_iter().rev().collect();
        PayloadError(if path.is_empty() { reason } else { format!("{root:.100}{path}: {reason}") })
    }
}
