//! Creates and deletes ACLs. The work of a request does not grow with the number of ACLs, unless a filter names neither
//! a resource nor a principal.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_auth::acl::{AclBinding, AclFilter, HostRanges, InvalidAcl, PatternType};
use ottla_metadata::{Acl, AclsImage};
use ottla_model::{ErrorCode, Uuid};
use ottla_protocol::api::create_acls::{
    AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse,
};
use ottla_protocol::api::delete_acls::{
    DeleteAclsFilter, DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsRequest, DeleteAclsResponse,
};
use ottla_protocol::records::metadata::{
    AccessControlEntryRecord, MetadataRecord, RemoveAccessControlEntryRecord,
};

use crate::outcome::{RECORDS_PER_REQUEST_MAX, code_and_message};
use crate::{Outcome, Random, Rejection, State};

/// The most ACLs that the filters of one request may examine, because the quorum waits meanwhile.
const EXAMINED_MAX: usize = 2_000_000;
/// The most ACLs that the results of one request may list. An ACL is listed for each filter that it matches.
const MATCHES_MAX: usize = 10 * RECORDS_PER_REQUEST_MAX;

/// Returns a stored ACL in the form that filters and the authorizer use.
pub fn acl_binding(acl: &Acl) -> AclBinding {
    let Acl { resource_type, resource_name, pattern_type, principal, host, operation, permission_type } =
        acl.clone();
    AclBinding::from_ids(
        resource_type,
        resource_name,
        pattern_type,
        principal,
        host,
        operation,
        permission_type,
    )
}

/// Returns the ACL that an entry of CreateAcls describes.
pub fn requested_acl(creation: &AclCreation) -> AclBinding {
    AclBinding::from_ids(
        creation.resource_type,
        &*creation.resource_name,
        creation.resource_pattern_type,
        &*creation.principal,
        &*creation.host,
        creation.operation,
        creation.permission_type,
    )
}

/// Returns the ACLs that a DeleteAcls response reports as deleted.
pub fn deleted_acls(response: &DeleteAclsResponse) -> impl Iterator<Item = AclBinding> {
    let matching = response.filter_results.iter().flat_map(|result| &result.matching_acls);
    matching.filter(|acl| acl.error_code == 0).map(|acl| {
        let (name, principal, host) = (&*acl.resource_name, &*acl.principal, &*acl.host);
        AclBinding::from_ids(
            acl.resource_type,
            name,
            acl.pattern_type,
            principal,
            host,
            acl.operation,
            acl.permission_type,
        )
    })
}

impl From<InvalidAcl> for Rejection {
    fn from(invalid: InvalidAcl) -> Self {
        Self::new(invalid.code, invalid.message)
    }
}

/// The ids of ACLs, sorted by three of their fields.
type Sorted = BTreeSet<([Arc<str>; 3], Uuid)>;

/// Finds the ACLs of a resource name or of a principal. The image has them by id only.
#[derive(Debug, Default)]
pub(crate) struct AclLookup {
    /// By resource name, principal and host.
    by_name: Sorted,
    /// By principal, host and resource name.
    by_principal: Sorted,
}

impl AclLookup {
    /// Follows the change from `before` to `after` of the ACLs with these ids.
    pub fn update(&mut self, before: &AclsImage, after: &AclsImage, ids: impl Iterator<Item = Uuid>) {
        for id in ids {
            let keys = |acl: &Arc<Acl>| {
                let (name, principal, host) = (&acl.resource_name, &acl.principal, &acl.host);
                [[name, principal, host], [principal, host, name]].map(|key| (key.map(Arc::clone), id))
            };
            if let Some([by_name, by_principal]) = before.get(id).map(keys) {
                self.by_name.remove(&by_name);
                self.by_principal.remove(&by_principal);
            }
            if let Some([by_name, by_principal]) = after.get(id).map(keys) {
                self.by_name.insert(by_name);
                self.by_principal.insert(by_principal);
            }
        }
    }
}

/// Returns the ids whose keys start with the fields of `wanted` that precede its first `None`.
fn starting_with<'a>(
    sorted: &'a Sorted,
    wanted: [Option<&Arc<str>>; 3],
) -> impl Iterator<Item = Uuid> + use<'a> {
    let prefix: Vec<Arc<str>> = wanted.into_iter().map_while(|field| field.cloned()).collect();
    let first = std::array::from_fn(|index| prefix.get(index).cloned().unwrap_or_default());
    sorted
        .range((first, Uuid::ZERO)..)
        .take_while(move |(key, _)| key.starts_with(&prefix))
        .map(|(_, id)| *id)
}

pub(crate) struct AclControl<'a> {
    pub state: State<'a>,
    pub lookup: &'a AclLookup,
}

impl<'a> AclControl<'a> {
    /// Creates all valid ACLs atomically. One that exists, or that the request repeats, succeeds without a record.
    pub fn create(&self, request: &CreateAclsRequest, random: &mut Random) -> Outcome<CreateAclsResponse> {
        let has_ranges = self.state.metadata_version().supports_cidr_acls();
        let ranges = if has_ranges { HostRanges::Supported } else { HostRanges::Unsupported };
        let (mut records, mut created) = (Vec::new(), BTreeSet::new());
        let mut results: Vec<Result<(), Rejection>> = Vec::with_capacity(request.creations.len());
        for creation in &request.creations {
            let binding = requested_acl(creation);
            let checked = binding
                .validate(ranges)
                .map_err(Rejection::from)
                .and_then(|()| self.check_operation(creation));
            if checked.is_ok() && !self.exists(&binding) && created.insert(binding) {
                records.push(creation_record(random.uuid(), creation));
            }
            results.push(checked);
        }
        if records.len() > RECORDS_PER_REQUEST_MAX {
            records.clear();
            let message = "Unable to perform excessively large batch operation.";
            for result in results.iter_mut().filter(|result| result.is_ok()) {
                *result = Err(Rejection::new(ErrorCode::PolicyViolation, message));
            }
        }
        let result = |result| {
            let (error_code, error_message) = code_and_message(result);
            // Kafka sends an empty message instead of null here.
            AclCreationResult { error_code, error_message: Some(error_message.unwrap_or_default()) }
        };
        let results = results.iter().map(result).collect();
        Outcome::new(records, CreateAclsResponse { results, ..Default::default() })
    }

    /// Rejects an operation that a node of the cluster's release would store as unknown.
    fn check_operation(&self, creation: &AclCreation) -> Result<(), Rejection> {
        const TWO_PHASE_COMMIT: i8 = 15;
        if creation.operation == TWO_PHASE_COMMIT
            && !self.state.metadata_version().supports_two_phase_commit_acls()
        {
            let message = "The operation TWO_PHASE_COMMIT requires metadata.version 4.1-IV0 or later.";
            return Err(Rejection::new(ErrorCode::UnsupportedVersion, message));
        }
        Ok(())
    }

    fn exists(&self, binding: &AclBinding) -> bool {
        let key = [&binding.resource_name, &binding.principal, &binding.host].map(Some);
        let mut similar =
            starting_with(&self.lookup.by_name, key).filter_map(|id| self.state.image.acls.get(id));
        similar.any(|acl| acl_binding(acl) == *binding)
    }

    /// Deletes the ACLs that match any valid filter atomically. A request that exceeds a limit deletes nothing.
    pub fn delete(&self, request: &DeleteAclsRequest) -> Outcome<DeleteAclsResponse> {
        let (mut deletion, all) = (Deletion::default(), OnceCell::new());
        let results: Result<Vec<_>, _> =
            request.filters.iter().map(|filter| self.delete_matching(filter, &all, &mut deletion)).collect();
        let removal = |id| MetadataRecord::from(RemoveAccessControlEntryRecord { id });
        let (records, filter_results) = match results {
            Ok(results) => (deletion.acls.into_keys().map(removal).collect(), results),
            Err(message) => {
                let rejected = filter_result(Err(Rejection::new(ErrorCode::InvalidRequest, message)));
                (Vec::new(), vec![rejected; request.filters.len()])
            }
        };
        Outcome::new(records, DeleteAclsResponse { filter_results, ..Default::default() })
    }

    /// Adds the ACLs that match a filter to `deletion`. Fails with a message if the request exceeds a limit.
    fn delete_matching(
        &self,
        filter: &DeleteAclsFilter,
        all: &OnceCell<Vec<Candidate<'a>>>,
        deletion: &mut Deletion,
    ) -> Result<DeleteAclsFilterResult, String> {
        let filter = AclFilter::from_ids(
            filter.resource_type_filter,
            filter.resource_name_filter.as_deref(),
            filter.pattern_type_filter,
            filter.principal_filter.as_deref(),
            filter.host_filter.as_deref(),
            filter.operation,
            filter.permission_type,
        );
        if let Err(invalid) = filter.validate() {
            return Ok(filter_result(Err(invalid.into())));
        }
        let mut matching = Vec::new();
        let indexed = self.indexed(&filter);
        // Converting an ACL costs much more than matching it, so the filters that examine all of them share that.
        let convert = || self.state.image.acls.iter().map(|(id, acl)| (*id, acl, acl_binding(acl))).collect();
        for (id, acl, binding) in indexed.as_ref().unwrap_or_else(|| all.get_or_init(convert)) {
            deletion.examined += 1;
            if filter.matches(binding) {
                deletion.matches += 1;
                matching.push(deletion.acls.entry(*id).or_insert_with(|| matching_acl(acl)).clone());
            }
            deletion.check_limits()?;
        }
        Ok(filter_result(Ok(matching)))
    }

    /// Returns a set of ACLs that includes all those that match `filter`, or `None` if no index applies.
    fn indexed(&self, filter: &AclFilter) -> Option<Vec<Candidate<'a>>> {
        let (acls, lookup) = (&self.state.image.acls, self.lookup);
        // MATCH also finds the wildcard and the prefixes of a name.
        let name = filter.resource_name.as_ref().filter(|_| filter.pattern_type != PatternType::Match);
        let (principal, host) = (filter.principal.as_ref(), filter.host.as_ref());
        let ids = match (name, principal) {
            (Some(_), _) => starting_with(&lookup.by_name, [name, principal, host]),
            (None, Some(_)) => starting_with(&lookup.by_principal, [principal, host, None]),
            (None, None) => return None,
        };
        Some(ids.filter_map(|id| acls.get(id).map(|acl| (id, acl, acl_binding(acl)))).collect())
    }
}

/// An ACL with its id, and in the form that filters match.
type Candidate<'a> = (Uuid, &'a Arc<Acl>, AclBinding);

/// What the filters of a request have found so far.
#[derive(Default)]
struct Deletion {
    acls: BTreeMap<Uuid, DeleteAclsMatchingAcl>,
    examined: usize,
    matches: usize,
}

impl Deletion {
    fn check_limits(&self) -> Result<(), String> {
        if self.acls.len() > RECORDS_PER_REQUEST_MAX {
            Err(format!(
                "Cannot remove more than {RECORDS_PER_REQUEST_MAX} acls in a single delete operation."
            ))
        } else if self.matches > MATCHES_MAX {
            Err(format!("The filters have more than {MATCHES_MAX} matches; send fewer overlapping filters."))
        } else if self.examined > EXAMINED_MAX {
            Err(format!(
                "The filters examine more than {EXAMINED_MAX} ACLs; send fewer filters, or name a resource or principal."
            ))
        } else {
            Ok(())
        }
    }
}

fn creation_record(id: Uuid, creation: &AclCreation) -> MetadataRecord {
    let record = AccessControlEntryRecord {
        id,
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.clone(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.clone(),
        host: creation.host.clone(),
        operation: creation.operation,
        permission_type: creation.permission_type,
    };
    record.into()
}

fn matching_acl(acl: &Acl) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_code: ErrorCode::None.code(),
        error_message: None,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.as_ref().into(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.as_ref().into(),
        host: acl.host.as_ref().into(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}

fn filter_result(result: Result<Vec<DeleteAclsMatchingAcl>, Rejection>) -> DeleteAclsFilterResult {
    let (error_code, error_message) = code_and_message(&result);
    DeleteAclsFilterResult { error_code, error_message, matching_acls: result.unwrap_or_default() }
}
