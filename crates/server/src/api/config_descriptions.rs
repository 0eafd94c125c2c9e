//! Builds a DescribeConfigs response in which resources with the same configs share one encoded description.
//!
//! A resource takes a few bytes in the request, and thousands in the response. `kafka-topics --describe` names every
//! topic in one request, and most topics have the same configs. The handler therefore runs once per distinct
//! description, and the response is never in memory as structs.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use ottla_auth::acl::Operation;
use ottla_metadata::configs::ConfigMap;
use ottla_metadata::{ConfigResource, MetadataImage};
use ottla_model::{ConfigResourceType, ErrorCode};
use ottla_protocol::api::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource, DescribeConfigsResponse, DescribeConfigsResult,
};
use ottla_protocol::{EncodeError, Encoder, Message, Str};

use super::access::{Access, denial_message};
use super::context::RequestContext;
use super::handlers::configs::describe_configs;
use super::handlers::shared::config_access;
use super::limits;
use super::response::{EncodedResponse, OverLimit, RESPONSE_BYTES_MAX, Rejected};
use crate::broker::Broker;

/// The room in the response for the resources that fail because the others have filled it.
const ERRORS_BYTES: usize = 32 << 20;
/// The most descriptions per request that are not the first for their configs: those with another list of keys, and
/// those of brokers. Each takes up to a millisecond.
const VARIANTS_MAX: usize = 1_000;
/// The most different sets of configs that one request describes. Each takes about 0.1 ms.
const CONFIG_SETS_MAX: usize = 20_000;

/// The result for a resource, without its name.
#[derive(Clone)]
struct Description {
    error_code: i16,
    error_message: Option<Str>,
    /// The encoded array of configs.
    configs: Bytes,
}

/// The descriptions of one request.
struct Descriptions<'a> {
    broker: &'a Arc<Broker>,
    context: &'a RequestContext,
    /// The request without its resources.
    options: DescribeConfigsRequest,
    image: Arc<MetadataImage>,
    /// Resources with the same configs have the same class. Comparing the configs once per name is enough.
    class_by_name: HashMap<(i8, Str), usize>,
    class_by_configs: HashMap<(i8, ConfigMap), usize>,
    /// The successful descriptions, by class and requested keys.
    known: HashMap<(usize, Option<Vec<Str>>), Description>,
    variants: usize,
}

/// Returns one result for each resource. Those beyond the limits of a response fail with INVALID_REQUEST.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    mut request: DescribeConfigsRequest,
) -> Result<EncodedResponse, Rejected> {
    let resources = std::mem::take(&mut request.resources);
    let mut descriptions = Descriptions {
        broker,
        context,
        options: request,
        image: broker.image().clone(),
        class_by_name: HashMap::new(),
        class_by_configs: HashMap::new(),
        known: HashMap::new(),
        variants: 0,
    };
    let version = context.api_version;
    let mut e = EncodedResponse::encoder(context)?;
    e.set_flexible(DescribeConfigsResponse::FLEXIBLE.contains(version));
    e.field("ThrottleTimeMs", &0i32, version)?;
    match e.is_flexible() {
        true => e.uvarint(resources.len() as u32 + 1),
        false => e.i32(resources.len() as i32),
    }
    // The description of all remaining resources. As in Kafka, a resource of an unknown type fails every resource.
    let mut failure = None;
    if let Some(unknown) =
        resources.iter().find(|it| ConfigResourceType::from_number(it.resource_type).is_none())
    {
        failure = Some(descriptions.of(unknown).await?);
    }
    let access = Access::new(broker, context);
    let authorize = |resource: DescribeConfigsResource| {
        let (kind, name) = (resource.resource_type, &resource.resource_name);
        let check = || config_access::check(access, Operation::DescribeConfigs, kind, name).err();
        (if failure.is_some() { None } else { check() }, resource)
    };
    let mut resources: Vec<_> = resources.into_iter().map(authorize).collect();
    // Kafka lists the denied resources last.
    resources.sort_by_key(|(denial, _)| denial.is_some());
    for (denial, resource) in resources {
        let limit = RESPONSE_BYTES_MAX - ERRORS_BYTES;
        if failure.is_none() && e.len() > limit {
            failure = Some(descriptions.failed(OverLimit::ResponseBytes { limit })?);
        }
        let description = match (denial, &failure) {
            (Some(error), _) => descriptions.encode(DescribeConfigsResult {
                error_code: error.code(),
                error_message: denial_message(error),
                ..Default::default()
            })?,
            (None, Some(failed)) => failed.clone(),
            (None, None) => descriptions.of(&resource).await?,
        };
        e.field("ErrorCode", &description.error_code, version)?;
        e.nullable_field("ErrorMessage", &description.error_message, version)?;
        e.field("ResourceType", &resource.resource_type, version)?;
        e.field("ResourceName", &resource.resource_name, version)?;
        e.payload(&description.configs);
        e.no_tags();
    }
    e.no_tags();
    EncodedResponse::finish(e)
}

impl Descriptions<'_> {
    async fn of(&mut self, resource: &DescribeConfigsResource) -> Result<Description, EncodeError> {
        let (class, is_first_of_its_configs) = self.class_of(resource);
        let key = (class, resource.configuration_keys.clone());
        if let Some(known) = self.known.get(&key) {
            return Ok(known.clone());
        }
        if !is_first_of_its_configs && self.variants == VARIANTS_MAX {
            return self.failed(OverLimit::ConfigVariants { limit: VARIANTS_MAX });
        }
        if self.known.len() - self.variants == CONFIG_SETS_MAX {
            return self.failed(OverLimit::ConfigSets { limit: CONFIG_SETS_MAX });
        }
        let request = DescribeConfigsRequest { resources: vec![resource.clone()], ..self.options };
        let result = describe_configs::handle(self.broker, self.context, request).await.results.pop();
        let description = self.encode(result.expect("invariant: a resource has a result"))?;
        // An error is cheap, and its message may name the resource.
        if description.error_code == ErrorCode::None.code() {
            self.variants += usize::from(!is_first_of_its_configs);
            self.known.insert(key, description.clone());
        }
        Ok(description)
    }

    /// Returns the class of a resource, and whether it is the first resource with its configs.
    fn class_of(&mut self, resource: &DescribeConfigsResource) -> (usize, bool) {
        let name = (resource.resource_type, resource.resource_name.clone());
        if let Some(class) = self.class_by_name.get(&name) {
            return (*class, false);
        }
        let new = self.class_by_name.len();
        let shared = own_configs(&self.image, resource)
            .map(|configs| *self.class_by_configs.entry((name.0, configs)).or_insert(new));
        let class = shared.unwrap_or(new);
        self.class_by_name.insert(name, class);
        (class, shared == Some(new))
    }

    fn failed(&self, over: OverLimit) -> Result<Description, EncodeError> {
        limits::warn_of(self.context, &over);
        self.encode(DescribeConfigsResult {
            error_code: ErrorCode::InvalidRequest.code(),
            error_message: Some(over.to_string().into()),
            ..Default::default()
        })
    }

    fn encode(&self, result: DescribeConfigsResult) -> Result<Description, EncodeError> {
        let (mut e, version) = (Encoder::new(), self.context.api_version);
        e.set_flexible(DescribeConfigsResponse::FLEXIBLE.contains(version));
        e.field("Configs", &result.configs, version)?;
        let DescribeConfigsResult { error_code, error_message, .. } = result;
        Ok(Description { error_code, error_message, configs: e.finish_bytes()? })
    }
}

/// Returns the configs that are set on a resource, if its description depends on nothing else about it.
fn own_configs(image: &MetadataImage, resource: &DescribeConfigsResource) -> Option<ConfigMap> {
    let name: &str = &resource.resource_name;
    let kind = ConfigResourceType::from_number(resource.resource_type)?;
    let is_shareable = match kind {
        ConfigResourceType::Topic => image.topics.by_name(name).is_some(),
        ConfigResourceType::Group | ConfigResourceType::ClientMetrics => !name.is_empty(),
        ConfigResourceType::Broker | ConfigResourceType::BrokerLogger => false,
    };
    is_shareable.then(|| image.configs.of(&ConfigResource::new(kind, name)))
}
