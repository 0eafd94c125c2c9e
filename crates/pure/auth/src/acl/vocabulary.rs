//! The enumerations of the ACL APIs, with Apache Kafka's ids and names.

use std::fmt;

use ottla_model::ErrorCode;

/// The name of the only resource of type [`ResourceType::Cluster`].
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The literal resource name, user name or host that matches all others.
pub const WILDCARD: &str = "*";

/// Defines an enum with an `Unknown` variant of id 0, and its conversions.
macro_rules! enumeration {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $id:literal $variant:ident $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        #[repr(i8)]
        pub enum $name {
            /// An id that this version does not know.
            Unknown = 0,
            $($(#[$variant_doc])* $variant = $id,)*
        }

        impl $name {
            /// Every value except `Unknown`, by id.
            pub const VALUES: &'static [Self] = &[$(Self::$variant),*];

            /// Returns the value with this id on the wire and in metadata records, or `Unknown`.
            pub fn from_id(id: i8) -> Self {
                match id {
                    $($id => Self::$variant,)*
                    _ => Self::Unknown,
                }
            }

            /// Returns the id on the wire and in metadata records.
            pub fn id(self) -> i8 {
                self as i8
            }

            /// Returns Apache Kafka's name, in upper case with underscores.
            pub fn name(self) -> &'static str {
                match self {
                    Self::Unknown => "UNKNOWN",
                    $(Self::$variant => $text,)*
                }
            }

            /// Returns the name in the camel case of `kafka-acls`.
            pub fn camel_name(self) -> &'static str {
                match self {
                    Self::Unknown => "Unknown",
                    $(Self::$variant => stringify!($variant),)*
                }
            }

            /// Returns the value with this name, ignoring case, underscores and hyphens.
            pub fn from_name(name: &str) -> Option<Self> {
                let name = name.replace(['_', '-'], "");
                Self::VALUES.iter().copied().find(|value| value.camel_name().eq_ignore_ascii_case(&name))
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

enumeration! {
    /// The kind of object that an ACL protects.
    ResourceType {
        /// In a filter, every type.
        1 Any "ANY",
        2 Topic "TOPIC",
        3 Group "GROUP",
        4 Cluster "CLUSTER",
        5 TransactionalId "TRANSACTIONAL_ID",
        /// A delegation token, by its id.
        6 DelegationToken "DELEGATION_TOKEN",
        /// A principal, as the owner of delegation tokens.
        7 User "USER",
    }
}

enumeration! {
    /// How the resource name of an ACL matches the names of resources.
    PatternType {
        /// In a filter, every pattern with exactly the given name.
        1 Any "ANY",
        /// In a filter, every pattern that applies to the resource with the given name.
        2 Match "MATCH",
        /// The resource with this name, or every resource if the name is `*`.
        3 Literal "LITERAL",
        /// The resources whose names start with this name.
        4 Prefixed "PREFIXED",
    }
}

enumeration! {
    /// What an ACL allows or denies.
    Operation {
        /// In a filter, every operation.
        1 Any "ANY",
        /// In an ACL, every operation.
        2 All "ALL",
        3 Read "READ",
        4 Write "WRITE",
        5 Create "CREATE",
        6 Delete "DELETE",
        7 Alter "ALTER",
        8 Describe "DESCRIBE",
        9 ClusterAction "CLUSTER_ACTION",
        10 DescribeConfigs "DESCRIBE_CONFIGS",
        11 AlterConfigs "ALTER_CONFIGS",
        12 IdempotentWrite "IDEMPOTENT_WRITE",
        13 CreateTokens "CREATE_TOKENS",
        14 DescribeTokens "DESCRIBE_TOKENS",
        15 TwoPhaseCommit "TWO_PHASE_COMMIT",
    }
}

enumeration! {
    /// Whether an ACL allows or denies its operation.
    PermissionType {
        /// In a filter, both.
        1 Any "ANY",
        2 Deny "DENY",
        3 Allow "ALLOW",
    }
}

impl ResourceType {
    /// Returns the operations that resources of this type support, by id.
    pub fn operations(self) -> &'static [Operation] {
        use Operation::*;
        match self {
            Self::Topic => &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs],
            Self::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            Self::TransactionalId => &[Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[Describe],
            Self::User => &[CreateTokens, DescribeTokens],
            Self::Any | Self::Unknown => &[],
        }
    }

    /// Returns the value of an authorized operations field: one bit per supported operation that `is_allowed` accepts.
    pub fn operations_mask(self, is_allowed: impl Fn(Operation) -> bool) -> i32 {
        let allowed = self.operations().iter().filter(|operation| is_allowed(**operation));
        allowed.map(|operation| 1 << operation.id()).sum()
    }

    /// Returns the error code for a denied operation on a resource of this type.
    pub fn denied(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TopicAuthorizationFailed,
            Self::Group => ErrorCode::GroupAuthorizationFailed,
            Self::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            Self::DelegationToken | Self::User => ErrorCode::DelegationTokenAuthorizationFailed,
            Self::Cluster | Self::Any | Self::Unknown => ErrorCode::ClusterAuthorizationFailed,
        }
    }
}
