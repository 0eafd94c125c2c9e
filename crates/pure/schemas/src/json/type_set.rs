//! Sets of the types that JSON Schema distinguishes.

use std::ops::{BitAnd, BitOr};

use ottla_budget::{Budget, OverBudget};

use super::number::Number;
use super::tree::{Kind, Value};

/// A set of types. Integers and numbers with a fraction are two types, so every value has exactly one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Types(u8);

impl Types {
    pub const NONE: Self = Self(0);
    pub const NULL: Self = Self(1);
    pub const BOOLEAN: Self = Self(2);
    pub const INTEGER: Self = Self(4);
    pub const FRACTION: Self = Self(8);
    pub const NUMBER: Self = Self(4 | 8);
    pub const STRING: Self = Self(16);
    pub const ARRAY: Self = Self(32);
    pub const OBJECT: Self = Self(64);
    pub const ALL: Self = Self(127);

    const NAMES: [(&str, Self); 7] = [
        ("null", Self::NULL),
        ("boolean", Self::BOOLEAN),
        ("integer", Self::INTEGER),
        ("number", Self::NUMBER),
        ("string", Self::STRING),
        ("array", Self::ARRAY),
        ("object", Self::OBJECT),
    ];

    /// Returns the types that a name in `type` stands for.
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|it| it.0 == name).map(|it| it.1)
    }

    /// Returns the type of a value.
    #[inline]
    pub fn of(value: Value<'_>, budget: &Budget) -> Result<Self, OverBudget> {
        Ok(match value.kind() {
            Kind::Null => Self::NULL,
            Kind::Boolean => Self::BOOLEAN,
            Kind::Number if Number::read(value.text(), budget)?.is_integer() => Self::INTEGER,
            Kind::Number => Self::FRACTION,
            Kind::String => Self::STRING,
            Kind::Array => Self::ARRAY,
            Kind::Object => Self::OBJECT,
        })
    }

    /// Returns whether the sets share a type.
    #[inline]
    pub fn overlaps(self, other: Self) -> bool {
        self & other != Self::NONE
    }

    /// Returns whether this set has all types of the other.
    pub fn includes(self, other: Self) -> bool {
        self & other == other
    }

    /// Returns each type as a set of its own.
    pub fn each(self) -> impl Iterator<Item = Self> {
        (0..7).map(|bit| Self(1 << bit)).filter(move |it| self.overlaps(*it))
    }

    /// Returns the fewest names that cover the set.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let number = if self.overlaps(Self::FRACTION) { Self::INTEGER } else { Self::NUMBER };
        Self::NAMES.into_iter().filter(move |it| self.overlaps(it.1) && it.1 != number).map(|it| it.0)
    }
}

impl BitAnd for Types {
    type Output = Self;

    #[inline]
    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl BitOr for Types {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}
