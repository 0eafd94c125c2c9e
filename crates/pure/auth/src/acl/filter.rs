//! The filters of DescribeAcls and DeleteAcls.

use std::sync::Arc;

use super::binding::{AclBinding, InvalidAcl};
use super::vocabulary::{Operation, PatternType, PermissionType, ResourceType, WILDCARD};

/// A selection of bindings. `None` and `Any` match every value, and the default matches every binding.
///
/// The principal, host and operation are compared as they are: `User:*`, `*` and `All` select only themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclFilter {
    pub resource_type: ResourceType,
    pub resource_name: Option<Arc<str>>,
    pub pattern_type: PatternType,
    pub principal: Option<Arc<str>>,
    pub host: Option<Arc<str>>,
    pub operation: Operation,
    pub permission_type: PermissionType,
}

impl Default for AclFilter {
    fn default() -> Self {
        Self {
            resource_type: ResourceType::Any,
            resource_name: None,
            pattern_type: PatternType::Any,
            principal: None,
            host: None,
            operation: Operation::Any,
            permission_type: PermissionType::Any,
        }
    }
}

impl AclFilter {
    /// Builds a filter from the fields of a request.
    pub fn from_ids(
        resource_type: i8,
        resource_name: Option<&str>,
        pattern_type: i8,
        principal: Option<&str>,
        host: Option<&str>,
        operation: i8,
        permission_type: i8,
    ) -> Self {
        Self {
            resource_type: ResourceType::from_id(resource_type),
            resource_name: resource_name.map(Arc::from),
            pattern_type: PatternType::from_id(pattern_type),
            principal: principal.map(Arc::from),
            host: host.map(Arc::from),
            operation: Operation::from_id(operation),
            permission_type: PermissionType::from_id(permission_type),
        }
    }

    /// Checks that the filter has no unknown id. Errors: INVALID_REQUEST.
    pub fn validate(&self) -> Result<(), InvalidAcl> {
        if self.resource_type == ResourceType::Unknown || self.pattern_type == PatternType::Unknown {
            return Err(InvalidAcl::request("Unknown patternFilter."));
        }
        if self.operation == Operation::Unknown || self.permission_type == PermissionType::Unknown {
            return Err(InvalidAcl::request("Unknown entryFilter."));
        }
        Ok(())
    }

    /// Returns whether the filter selects `binding`.
    pub fn matches(&self, binding: &AclBinding) -> bool {
        [ResourceType::Any, binding.resource_type].contains(&self.resource_type)
            && [PatternType::Any, PatternType::Match, binding.pattern_type].contains(&self.pattern_type)
            && [Operation::Any, binding.operation].contains(&self.operation)
            && [PermissionType::Any, binding.permission_type].contains(&self.permission_type)
            && self.principal.as_ref().is_none_or(|principal| *principal == binding.principal)
            && self.host.as_ref().is_none_or(|host| *host == binding.host)
            && self.resource_name.as_deref().is_none_or(|name| self.matches_name(name, binding))
    }

    fn matches_name(&self, name: &str, binding: &AclBinding) -> bool {
        let pattern = &*binding.resource_name;
        match (self.pattern_type, binding.pattern_type) {
            (PatternType::Match, PatternType::Prefixed) => name.starts_with(pattern),
            (PatternType::Match, _) => name == pattern || pattern == WILDCARD,
            _ => name == pattern,
        }
    }
}
