//! Records of coordinators: the key is an i16 type and a key message of version 0, the value an i16 version and a
//! value message of that version. A null value is a tombstone.
//!
//! A coordinator reads its partition from the beginning, so the last value of each key wins. It skips records of
//! unknown types and values of newer versions.

/// Declares the enums of one topic's keys and values: `type => Variant(Key, Value)`.
macro_rules! coordinator_records {
    (
        $(#[$key_doc:meta])* $keys:ident, $(#[$value_doc:meta])* $values:ident:
        $($number:literal => $name:ident($key:ident, $value:ident),)*
    ) => {
        $(#[$key_doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $keys {
            $($name($key),)*
            /// A record type that this release does not know.
            Unknown { record_type: i16 },
        }

        $(#[$value_doc])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $values {
            $($name($value),)*
        }

        impl $keys {
            pub const SCHEMAS: &'static [&'static MessageSchema] = &[$($key::SCHEMA),*];

            /// Returns the record type that prefixes the key. It also determines the value's message type.
            pub fn record_type(&self) -> i16 {
                match self {
                    $(Self::$name(_) => $number,)*
                    Self::Unknown { record_type } => *record_type,
                }
            }

            /// Returns the name of the record's type, such as `OffsetCommit`.
            pub fn name(&self) -> &'static str {
                match self {
                    $(Self::$name(_) => stringify!($name),)*
                    Self::Unknown { .. } => "unknown",
                }
            }

            /// Decodes a record's key. An unknown type is not an error, because readers skip such records.
            pub fn decode(key: Bytes) -> Result<Self, DecodeError> {
                let mut d = Decoder::new(key);
                match d.i16()? {
                    $($number => $key::decode(&mut d, 0).map(Self::$name),)*
                    record_type => Ok(Self::Unknown { record_type }),
                }
            }

            /// Encodes the key. Fails for an unknown type.
            pub fn encode(&self) -> Result<Bytes, EncodeError> {
                let mut e = Encoder::new();
                e.i16(self.record_type());
                match self {
                    $(Self::$name(key) => key.encode(&mut e, 0)?,)*
                    Self::Unknown { record_type } => {
                        return Err(EncodeError::new(EncodeErrorKind::UnknownKey(*record_type)));
                    }
                }
                e.finish_bytes()
            }

            pub fn tree(&self) -> Tree {
                match self {
                    $(Self::$name(key) => key.tree(0),)*
                    Self::Unknown { .. } => Tree::Null,
                }
            }
        }

        impl $values {
            pub const SCHEMAS: &'static [&'static MessageSchema] = &[$($value::SCHEMA),*];

            /// Decodes the value of a record whose key has this type. Also returns the value's version.
            pub fn decode(record_type: i16, value: Bytes) -> Result<(i16, Self), DecodeError> {
                let mut d = Decoder::new(value);
                let version = d.i16()?;
                let value = match record_type {
                    $($number => $value::decode(&mut d, version).map(Self::$name),)*
                    _ => Err(d.error(DecodeErrorKind::UnknownKey(record_type))),
                };
                Ok((version, value?))
            }

            pub fn encode(&self, version: i16) -> Result<Bytes, EncodeError> {
                let mut e = Encoder::new();
                e.i16(version);
                match self {
                    $(Self::$name(value) => value.encode(&mut e, version)?,)*
                }
                e.finish_bytes()
            }

            pub fn tree(&self, version: i16) -> Tree {
                match self {
                    $(Self::$name(value) => value.tree(version),)*
                }
            }

            /// Returns the value versions of this record type, or `None` if the type is unknown.
            pub fn versions(record_type: i16) -> Option<Versions> {
                match record_type {
                    $($number => Some($value::VERSIONS),)*
                    _ => None,
                }
            }
        }

        $(const _: () = assert!(matches!($key::SCHEMA.api_key, Some($number)));)*
        $(const _: () = assert!(matches!($value::SCHEMA.api_key, Some($number)));)*
    };
}
pub(super) use coordinator_records;
