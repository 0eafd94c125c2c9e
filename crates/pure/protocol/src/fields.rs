//! The schemas of structs and of their fields.

use crate::Versions;

#[derive(Debug)]
pub struct StructSchema {
    /// Kafka's name.
    pub name: &'static str,
    /// The fields in wire order. Tagged fields may appear at any position.
    pub fields: &'static [FieldSchema],
}

#[derive(Debug)]
pub struct FieldSchema {
    /// Kafka's name.
    pub name: &'static str,
    pub ty: Type,
    /// The versions that have the field, within those in which its struct occurs.
    pub versions: Versions,
    /// The versions in which it may be null.
    pub nullable: Versions,
    pub tag: Option<u32>,
    pub default: DefaultValue,
    pub ignorable: bool,
    /// Encoded in the old form even in flexible versions.
    pub never_flexible: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Type {
    Bool,
    Int8,
    Int16,
    Uint16,
    Int32,
    Uint32,
    Int64,
    Float64,
    Uuid,
    String,
    Bytes,
    Records,
    Array(&'static Type),
    Struct(&'static StructSchema),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DefaultValue {
    /// Zero, false or empty, depending on the type.
    Zero,
    Null,
    Int(i64),
    Bool(bool),
}
