//! The response to a request that the authorize stage has rejected as a whole.

use ottla_model::ErrorCode;
use ottla_protocol::api::alter_client_quotas::AlterClientQuotasRequest;
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ReassignablePartitionResponse,
    ReassignableTopicResponse,
};
use ottla_protocol::api::alter_user_scram_credentials::AlterUserScramCredentialsRequest;
use ottla_protocol::api::describe_log_dirs::DescribeLogDirsResponse;
use ottla_protocol::api::elect_leaders::ElectLeadersRequest;
use ottla_protocol::error_response::{RequestTree, top_level_error_of};
use ottla_protocol::{ApiKey, Decoder, Message, Str};

use super::access::denial_message;
use super::context::RequestContext;
use super::handlers::cluster::decisions;
use super::handlers::configs::alter_client_quotas;
use super::handlers::security::alter_user_scram_credentials as scram;
use super::handlers::shared::controller::Failure;
use super::response::{EncodedResponse, IntoReply, Rejected};
use super::stages;

/// Returns the response that reports `error` where Apache Kafka does. That is the top-level error code or, without
/// one, each entry; the arms are the exceptions.
pub fn respond(
    context: &RequestContext,
    mut body: Decoder,
    error: ErrorCode,
) -> Result<EncodedResponse, Rejected> {
    let RequestContext { api_key: key, api_version: version, correlation_id, .. } = *context;
    let message = denial_message(error).unwrap_or(Str::from_static("The node has not loaded the ACLs yet."));
    let failure = (error.code(), Some(message.clone()));
    match key.kafka() {
        Some(ApiKey::AlterClientQuotas) => {
            let entries = AlterClientQuotasRequest::decode(&mut body, version)?.entries;
            stages::respond(context, alter_client_quotas::failed(entries, failure).into_reply())
        }
        Some(ApiKey::AlterPartitionReassignments) => {
            let request = AlterPartitionReassignmentsRequest::decode(&mut body, version)?;
            stages::respond(context, failed_reassignments(request, failure).into_reply())
        }
        Some(ApiKey::AlterUserScramCredentials) => {
            let changes = scram::changes_of(&AlterUserScramCredentialsRequest::decode(&mut body, version)?);
            stages::respond(context, scram::failed(&changes, failure).into_reply())
        }
        // Clients of the versions without an error code read an empty list as CLUSTER_AUTHORIZATION_FAILED.
        Some(ApiKey::DescribeLogDirs) => {
            let response = DescribeLogDirsResponse { error_code: error.code(), ..Default::default() };
            stages::respond(context, response.into_reply())
        }
        Some(ApiKey::ElectLeaders) => {
            let topics =
                ElectLeadersRequest::decode(&mut body, version)?.topic_partitions.unwrap_or_default();
            stages::respond(context, decisions::elect_leaders::failed(topics, version, failure).into_reply())
        }
        kafka => {
            let response = match (top_level_error_of(key, version, correlation_id, error, &message), kafka) {
                (None, Some(key)) => {
                    RequestTree::decode(key, version, body.rest())?.error_response(correlation_id, error)
                }
                (response, _) => response,
            };
            Ok(EncodedResponse::from_bytes(response.ok_or(Rejected::Unauthorized(key))?))
        }
    }
}

/// Repeats the error for each partition, because the Java client counts the results.
fn failed_reassignments(
    request: AlterPartitionReassignmentsRequest,
    (error_code, error_message): Failure,
) -> AlterPartitionReassignmentsResponse {
    let responses = request.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.iter().map(|partition| ReassignablePartitionResponse {
            partition_index: partition.partition_index,
            error_code,
            error_message: error_message.clone(),
        });
        ReassignableTopicResponse { name: topic.name, partitions: partitions.collect() }
    });
    let responses = responses.collect();
    AlterPartitionReassignmentsResponse { error_code, error_message, responses, ..Default::default() }
}
