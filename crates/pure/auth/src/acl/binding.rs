//! One ACL, and the rules that a new one must satisfy.

use std::fmt;
use std::sync::Arc;

use ottla_model::ErrorCode;

use super::hosts::Hosts;
use super::vocabulary::{CLUSTER_NAME, Operation, PatternType, PermissionType, ResourceType};

/// An ACL: it allows or denies a principal, from some hosts, an operation on the resources of a pattern.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AclBinding {
    pub resource_type: ResourceType,
    pub resource_name: Arc<str>,
    pub pattern_type: PatternType,
    /// `Type:name`. `User:*` matches every principal.
    pub principal: Arc<str>,
    /// An IP address as Java prints it, a CIDR range, or `*`.
    pub host: Arc<str>,
    pub operation: Operation,
    pub permission_type: PermissionType,
}

/// Whether the cluster's `metadata.version` allows CIDR ranges as hosts (4.4-IV1 and later).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostRanges {
    Supported,
    Unsupported,
}

/// The reason why a binding or a filter is rejected, with Apache Kafka's error code and message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct InvalidAcl {
    pub code: ErrorCode,
    pub message: String,
}

impl InvalidAcl {
    pub(super) fn request(message: impl Into<String>) -> Self {
        Self { code: ErrorCode::InvalidRequest, message: message.into() }
    }
}

impl AclBinding {
    /// Builds a binding from the fields of a request or a metadata record.
    pub fn from_ids(
        resource_type: i8,
        resource_name: impl Into<Arc<str>>,
        pattern_type: i8,
        principal: impl Into<Arc<str>>,
        host: impl Into<Arc<str>>,
        operation: i8,
        permission_type: i8,
    ) -> Self {
        Self {
            resource_type: ResourceType::from_id(resource_type),
            resource_name: resource_name.into(),
            pattern_type: PatternType::from_id(pattern_type),
            principal: principal.into(),
            host: host.into(),
            operation: Operation::from_id(operation),
            permission_type: PermissionType::from_id(permission_type),
        }
    }

    /// Checks that the binding may be created.
    ///
    /// Errors: INVALID_REQUEST, or UNSUPPORTED_VERSION for a CIDR range that the cluster does not support yet.
    pub fn validate(&self, ranges: HostRanges) -> Result<(), InvalidAcl> {
        let Self { resource_type, resource_name, pattern_type, principal, host, operation, permission_type } =
            self;
        let message = if *resource_type == ResourceType::Cluster && **resource_name != *CLUSTER_NAME {
            format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}")
        } else if resource_name.is_empty() {
            "Invalid empty resource name".to_owned()
        } else if matches!(resource_type, ResourceType::Unknown | ResourceType::Any) {
            format!("Invalid resourceType {resource_type}")
        } else if !matches!(pattern_type, PatternType::Literal | PatternType::Prefixed) {
            format!("Invalid patternType {pattern_type}")
        } else if matches!(operation, Operation::Unknown | Operation::Any) {
            format!("Invalid operation {operation}")
        } else if !matches!(permission_type, PermissionType::Allow | PermissionType::Deny) {
            format!("Invalid permissionType {permission_type}")
        } else if !principal.contains(':') {
            format!(
                "Could not parse principal from `{principal}` (no colon is present separating the principal type \
                 from the principal name)"
            )
        } else {
            return validate_host(host, ranges);
        };
        Err(InvalidAcl::request(message))
    }

    /// Returns whether the binding decides `operation`. Only a binding that allows implies other operations.
    pub(super) fn covers(&self, operation: Operation) -> bool {
        use Operation::*;
        match (self.operation, operation) {
            (All, _) => true,
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs) => self.allows(),
            (own, _) => own == operation,
        }
    }

    /// Returns whether this is a grant, not a denial.
    pub fn allows(&self) -> bool {
        self.permission_type == PermissionType::Allow
    }
}

fn validate_host(host: &str, ranges: HostRanges) -> Result<(), InvalidAcl> {
    match ranges {
        _ if host.is_empty() => Err(InvalidAcl::request("Host pattern cannot be null or empty")),
        _ if !host.contains('/') => Ok(()),
        HostRanges::Unsupported => Err(InvalidAcl {
            code: ErrorCode::UnsupportedVersion,
            message: "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.".to_owned(),
        }),
        HostRanges::Supported => Hosts::parse_range(host)
            .map(drop)
            .map_err(|reason| InvalidAcl::request(format!("Invalid CIDR notation '{host}': {reason}"))),
    }
}

/// Formats the binding as `ALLOW User:alice READ on Topic:LITERAL:orders from *`.
impl fmt::Display for AclBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { resource_name, pattern_type, principal, host, operation, permission_type, .. } = self;
        let kind = self.resource_type.camel_name();
        write!(
            f,
            "{permission_type} {principal} {operation} on {kind}:{pattern_type}:{resource_name} from {host}"
        )
    }
}
