//! The features of editions that affect payloads. proto2 and proto3 are fixed sets of them.

use super::ast::{Constant, Label, Options, Syntax};
use super::wire::{self, Item};

/// The declarations that can have features, with the number of `features` in their options.
#[derive(Clone, Copy)]
pub enum Target {
    File = 50,
    Message = 12,
    Field = 21,
    Oneof = 1,
    Enum = 7,
}

/// The features of one declaration, with those that it inherits.
#[derive(Clone, Copy, Debug)]
pub struct Features {
    is_edition: bool,
    /// The label that a singular field has in effect.
    pub presence: Label,
    pub is_closed: bool,
    pub is_packed: bool,
    pub checks_utf8: bool,
    pub is_delimited: bool,
}

/// The name of each feature and of its values, in the order of their numbers from 1.
const FEATURES: [(&str, &[&str]); 5] = [
    ("field_presence", &["EXPLICIT", "IMPLICIT", "LEGACY_REQUIRED"]),
    ("enum_type", &["OPEN", "CLOSED"]),
    ("repeated_field_encoding", &["PACKED", "EXPANDED"]),
    ("utf8_validation", &["", "VERIFY", "NONE"]),
    ("message_encoding", &["LENGTH_PREFIXED", "DELIMITED"]),
];

impl Features {
    /// Returns the defaults. Unlike in `protoc`, strings in proto2 must be UTF-8, and its enums may have any number.
    pub fn of(syntax: Syntax) -> Self {
        Self {
            is_edition: syntax.is_edition(),
            presence: if syntax.is_edition() { Label::Optional } else { Label::None },
            is_closed: false,
            is_packed: syntax != Syntax::Proto2,
            checks_utf8: true,
            is_delimited: false,
        }
    }

    /// Returns the features inside a declaration with these options, which may be written or encoded.
    pub fn inside(mut self, options: &Options, target: Target) -> Self {
        if !self.is_edition {
            return self;
        }
        for set in encoded(options, target) {
            for (feature, value) in wire::fields(set) {
                if let Item::Number(value) = value {
                    self.set(feature as usize, value as usize);
                }
            }
        }
        for setting in options.written.iter().filter(|it| it.name[0] == "features") {
            match (&setting.name[1..], &setting.value) {
                ([name], value) => self.set_named(name, value),
                ([], Constant::Message(members)) => {
                    members.iter().for_each(|it| self.set_named(&it.0, &it.1))
                }
                _ => {}
            }
        }
        self
    }

    fn set_named(&mut self, name: &str, value: &Constant) {
        let Some(index) = FEATURES.iter().position(|it| it.0 == name) else { return };
        let value = match value {
            Constant::Word(word) => FEATURES[index].1.iter().position(|it| it == word).map_or(0, |it| it + 1),
            Constant::Integer(number) => *number as usize,
            _ => 0,
        };
        self.set(index + 1, value);
    }

    fn set(&mut self, feature: usize, value: usize) {
        match (feature, value) {
            (1, 1..=3) => self.presence = [Label::Optional, Label::None, Label::Required][value - 1],
            (2, 1..=2) => self.is_closed = value == 2,
            (3, 1..=2) => self.is_packed = value == 1,
            (4, 2..=3) => self.checks_utf8 = value == 2,
            (5, 1..=2) => self.is_delimited = value == 2,
            _ => {}
        }
    }
}

/// Returns each `FeatureSet` among the encoded options.
pub fn encoded(options: &Options, target: Target) -> impl Iterator<Item = &[u8]> {
    wire::fields(&options.encoded).filter_map(move |field| match field {
        (number, Item::Bytes(set)) if number == target as u32 => Some(set),
        _ => None,
    })
}
