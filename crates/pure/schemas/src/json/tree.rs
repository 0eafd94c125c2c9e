//! A parsed JSON text: 12 bytes for each value, which point into the text.
//!
//! The children of a container are adjacent, and precede it. The members of an object are sorted by name, and their
//! places in the text give their original order.

use std::borrow::Cow;

use ottla_budget::{Budget, OverBudget};

use super::text::{segment, shortened};

/// A JSON text and its values.
#[derive(Debug)]
pub struct Document<'a> {
    /// The text, in which each string that had escapes is overwritten by its content.
    pub(super) text: Cow<'a, str>,
    /// The last is the root.
    pub(super) slots: Vec<Slot>,
}

/// A value, or the name of a member.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    pub kind: Kind,
    /// The bytes of a scalar in the text, or the slots of a container's children. A member has two slots.
    pub start: u32,
    pub end: u32,
}

/// The kind of a JSON value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

/// A value of a document. The name of a member is a string value too.
#[derive(Clone, Copy)]
pub struct Value<'a> {
    document: &'a Document<'a>,
    index: usize,
}

impl Document<'_> {
    /// Returns the outermost value.
    pub fn root(&self) -> Value<'_> {
        Value { document: self, index: self.slots.len() - 1 }
    }

    /// Copies the text if it is borrowed, and frees the spare capacity.
    pub fn into_owned(mut self, budget: &Budget) -> Result<Document<'static>, OverBudget> {
        budget.allocate(self.bytes())?;
        self.slots.shrink_to_fit();
        Ok(Document { text: Cow::Owned(self.text.into_owned()), slots: self.slots })
    }

    /// Returns the memory of an owned document.
    pub fn bytes(&self) -> usize {
        self.text.len() + size_of_val(&*self.slots)
    }
}

impl<'a> Value<'a> {
    #[inline]
    fn slot(self) -> Slot {
        self.document.slots[self.index]
    }

    /// Returns what tells the value from the others of its document. The root has the highest index.
    #[inline]
    pub fn index(self) -> usize {
        self.index
    }

    #[inline]
    pub fn kind(self) -> Kind {
        self.slot().kind
    }

    /// Returns where a scalar starts in the text.
    pub fn offset(self) -> u32 {
        self.slot().start
    }

    /// Returns the content of a string, or the spelling of another scalar. It is empty for a container.
    #[inline]
    pub fn text(self) -> &'a str {
        match self.slot() {
            Slot { kind: Kind::Array | Kind::Object, .. } => "",
            Slot { start, end, .. } => &self.document.text[start as usize..end as usize],
        }
    }

    /// Returns the content, if the value is a string.
    pub fn as_str(self) -> Option<&'a str> {
        (self.kind() == Kind::String).then(|| self.text())
    }

    /// Returns whether the value is `true`.
    pub fn is_true(self) -> bool {
        self.kind() == Kind::Boolean && self.text() == "true"
    }

    /// Returns the number of items or members.
    #[inline]
    pub fn count(self) -> usize {
        match self.slot() {
            Slot { kind: Kind::Array, start, end } => (end - start) as usize,
            Slot { kind: Kind::Object, start, end } => (end - start) as usize / 2,
            _ => 0,
        }
    }

    /// Returns an item of an array. The position must be below [`Self::count`].
    #[inline]
    pub fn item(self, position: usize) -> Self {
        Self { index: self.slot().start as usize + position, ..self }
    }

    /// Returns the name and the value of a member of an object. The position must be below [`Self::count`].
    #[inline]
    pub fn member(self, position: usize) -> (Self, Self) {
        let index = self.slot().start as usize + 2 * position;
        (Self { index, ..self }, Self { index: index + 1, ..self })
    }

    /// Returns the items, or nothing if the value is not an array.
    pub fn items(self) -> impl Iterator<Item = Self> + Clone {
        (0..if self.kind() == Kind::Array { self.count() } else { 0 }).map(move |it| self.item(it))
    }

    /// Returns the members in the order of their names, or nothing if the value is not an object.
    pub fn members(self) -> impl Iterator<Item = (&'a str, Self)> {
        let count = if self.kind() == Kind::Object { self.count() } else { 0 };
        (0..count).map(move |it| self.member(it)).map(|(name, value)| (name.text(), value))
    }

    /// Returns the position of a member, if the value is an object that has it.
    pub fn position(self, name: &str) -> Option<usize> {
        let Slot { kind: Kind::Object, start, end } = self.slot() else { return None };
        let (members, _) = self.document.slots[start as usize..end as usize].as_chunks::<2>();
        let text = self.document.text.as_bytes();
        members.binary_search_by(|[it, _]| text[it.start as usize..it.end as usize].cmp(name.as_bytes())).ok()
    }

    /// Returns the value of a member.
    pub fn get(self, name: &str) -> Option<Self> {
        self.position(name).map(|it| self.member(it).1)
    }

    /// Returns the JSON pointer to the value, shortened for a message.
    pub fn pointer(self, budget: &Budget) -> Result<String, OverBudget> {
        let (slots, mut child, mut pointer) = (&self.document.slots, self.index, String::new());
        budget.spend((slots.len() - child) as u64 / 8)?;
        for (index, slot) in slots.iter().enumerate().skip(child + 1) {
            let (parent, children) = (Self { index, ..self }, slot.start as usize..slot.end as usize);
            let step = match slot.kind {
                Kind::Array if children.contains(&child) => (child - children.start).to_string(),
                Kind::Object if children.contains(&child) => {
                    segment(parent.member((child - children.start) / 2).0.text())
                }
                _ => continue,
            };
            budget.spend(100)?;
            (pointer, child) = (shortened(&format!("/{step}{pointer}"), 200), index);
        }
        Ok(pointer)
    }
}
