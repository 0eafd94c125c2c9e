//! The active controller: its state, and one method per request.

use std::collections::BTreeMap;

use ottla_metadata::features::ELIGIBLE_LEADER_REPLICAS_VERSION;
use ottla_metadata::{AclsImage, ConfigResource, MetadataDelta, MetadataImage, Provenance, ReplayError};
use ottla_model::{BrokerEpoch, ErrorCode, Millis, Monotonic, NodeId, Offset};
use ottla_protocol::Str;
use ottla_protocol::api::allocate_producer_ids::{AllocateProducerIdsRequest, AllocateProducerIdsResponse};
use ottla_protocol::api::alter_client_quotas::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_protocol::api::alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
use ottla_protocol::api::alter_partition::{AlterPartitionRequest, AlterPartitionResponse};
use ottla_protocol::api::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use ottla_protocol::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ottla_protocol::api::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use ottla_protocol::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::api::broker_registration::{BrokerRegistrationRequest, BrokerRegistrationResponse};
use ottla_protocol::api::controller_registration::{
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use ottla_protocol::api::create_acls::{CreateAclsRequest, CreateAclsResponse};
use ottla_protocol::api::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ottla_protocol::api::create_partitions::{CreatePartitionsRequest, CreatePartitionsResponse};
use ottla_protocol::api::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use ottla_protocol::api::delete_acls::{DeleteAclsRequest, DeleteAclsResponse};
use ottla_protocol::api::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use ottla_protocol::api::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use ottla_protocol::api::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use ottla_protocol::api::incremental_alter_configs::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};
use ottla_protocol::api::list_partition_reassignments::{
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse,
};
use ottla_protocol::api::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ottla_protocol::api::report_logs::{ExtendedReportLogsRequest, ReportLogsResponse};
use ottla_protocol::api::unregister_broker::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use ottla_protocol::api::unregister_controller::{UnregisterControllerRequest, UnregisterControllerResponse};
use ottla_protocol::api::update_features::UpdateFeaturesRequest;
use ottla_protocol::records::metadata::{
    AbortTransactionRecord, BeginTransactionRecord, EndTransactionRecord, MetadataRecord, NoOpRecord,
};

use crate::acls::{AclControl, AclLookup};
use crate::client_quotas::ClientQuotaControl;
use crate::cluster::ClusterControl;
use crate::configs::ConfigControl;
use crate::directories::DirectoryControl;
use crate::features::{FeatureControl, FeatureOutcome, min_isr_records};
use crate::full_disks::FullDisks;
use crate::heartbeats::{BrokerState, Heartbeats};
use crate::log_reports::LogReports;
use crate::maintenance::Maintenance;
use crate::outcome::code_and_message;
use crate::policies::Policies;
use crate::producer_ids::ProducerIdControl;
use crate::reassignment::ReassignmentControl;
use crate::replication::ReplicationControl;
use crate::scram::ScramControl;
use crate::tokens::{TokenControl, TokenIndex};
use crate::topic_names::MetricNames;
use crate::topics::TopicControl;
use crate::unclean_recovery::UncleanRecovery;
use crate::{ControllerConfig, MutationBudget, Outcome, Random, Rejection, State};

/// Elections of one round of [`Controller::balance_leaders`] and [`Controller::elect_uncleanly`]: after a full round
/// there may be more to do.
pub const ELECTIONS_PER_ROUND: usize = 1000;

/// Decides for the whole cluster while this node leads the quorum.
///
/// Every method decides from the state with all records replayed, committed or not. The caller appends the records as
/// one batch, replays them at once, and releases the response when they are committed. To roll back, drop the
/// controller and create a new one from the last committed image.
#[derive(Debug)]
pub struct Controller {
    config: ControllerConfig,
    image: MetadataImage,
    metric_names: MetricNames,
    policies: Policies,
    acls: AclLookup,
    tokens: TokenIndex,
    next_offset: Offset,
    heartbeats: Heartbeats,
    full_disks: FullDisks,
    maintenance: Maintenance,
    reports: LogReports,
    recovery: UncleanRecovery,
    /// Offsets of the brokers' registration records.
    registered_at: BTreeMap<NodeId, Offset>,
    random: Random,
}

impl Controller {
    /// A controller that has just been elected. Every unfenced broker gets a fresh session.
    pub fn new(
        now: Monotonic,
        config: ControllerConfig,
        image: MetadataImage,
        next_offset: Offset,
        registered_at: BTreeMap<NodeId, Offset>,
        random: Random,
    ) -> Self {
        let mut heartbeats = Heartbeats::new(config.session_timeout_ms, config.heartbeat_interval_ms);
        for broker in image.cluster.brokers() {
            heartbeats.register(now, broker.id, broker.fenced);
        }
        let metric_names = MetricNames::new(&image.topics);
        let (mut acls, mut tokens) = (AclLookup::default(), TokenIndex::default());
        acls.update(&AclsImage::default(), &image.acls, image.acls.iter().map(|(id, _)| *id));
        let known_tokens = &image.delegation_tokens;
        tokens.update(
            &config.tokens,
            &Default::default(),
            known_tokens,
            known_tokens.iter().map(|(id, _)| id),
        );
        let reports = LogReports::default();
        let state = State { image: &image, config: &config, reports: &reports };
        Self {
            policies: Policies::new(&image),
            maintenance: Maintenance::new(state),
            recovery: UncleanRecovery::new(now, state),
            reports,
            config,
            image,
            metric_names,
            acls,
            tokens,
            next_offset,
            heartbeats,
            full_disks: FullDisks::default(),
            registered_at,
            random,
        }
    }

    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// The records with which a new controller begins. On an empty log these are the bootstrap records (or, without
    /// any, the newest metadata.version alone), in one metadata transaction; otherwise, if a transaction was left
    /// open, the end of it.
    pub fn activate(&self, bootstrap: &[MetadataRecord], open_transaction: bool) -> Vec<MetadataRecord> {
        if open_transaction {
            let reason = Some(Str::from("Controller failover"));
            return vec![MetadataRecord::AbortTransaction(AbortTransactionRecord { reason })];
        }
        if self.image.features.metadata_version().is_some() {
            return Vec::new();
        }
        let mut records = crate::bootstrap_or_default(bootstrap);
        let mut delta = MetadataDelta::new(&self.image);
        if records.iter().all(|record| delta.replay(record).is_ok()) {
            let image = delta.apply(Provenance::NONE);
            if image.features.level(ELIGIBLE_LEADER_REPLICAS_VERSION) > 0 {
                records.extend(min_isr_records(State { image: &image, ..self.state() }));
            }
            if image.metadata_version().supports_transactions() {
                let name = Some(Str::from("Bootstrap records"));
                records.insert(0, MetadataRecord::BeginTransaction(BeginTransactionRecord { name }));
                records.push(MetadataRecord::EndTransaction(EndTransactionRecord {}));
            }
        }
        records
    }

    /// Applies records that were appended at `base`. An error means that the log is inconsistent, and is fatal.
    pub fn replay(
        &mut self,
        now: Monotonic,
        base: Offset,
        records: &[MetadataRecord],
    ) -> Result<(), ReplayError> {
        assert!(
            base >= self.next_offset,
            "records replayed at offset {base}, below the next offset {}",
            self.next_offset
        );
        let mut delta = MetadataDelta::new(&self.image);
        for (record, offset) in records.iter().zip(base.0..) {
            delta.replay(record)?;
            self.follow(now, Offset(offset), record);
        }
        let (image, changes) = (delta.apply(self.image.provenance), delta.changes());
        self.metric_names.update(changes, &image.topics);
        self.acls.update(&self.image.acls, &image.acls, changes.acls.iter().copied());
        let token_ids = changes.delegation_tokens.iter().map(|id| &**id);
        self.tokens.update(
            &self.config.tokens,
            &self.image.delegation_tokens,
            &image.delegation_tokens,
            token_ids,
        );
        self.reports.update(&image, changes);
        if changes.configs.contains(&ConfigResource::default_broker()) {
            self.policies.update(&image);
        }
        let state = State { image: &image, config: &self.config, reports: &self.reports };
        self.maintenance.update(state, changes);
        self.recovery.update(now, state, changes);
        self.image = image;
        self.next_offset = Offset(base.0 + records.len() as i64);
        Ok(())
    }

    /// Skips the offsets of control records that the quorum wrote.
    pub fn advance(&mut self, next_offset: Offset) {
        self.next_offset = self.next_offset.max(next_offset);
    }

    fn follow(&mut self, now: Monotonic, offset: Offset, record: &MetadataRecord) {
        match record {
            MetadataRecord::RegisterBroker(record) => {
                let id = NodeId(record.broker_id);
                self.registered_at.insert(id, offset);
                self.heartbeats.register(now, id, record.fenced);
            }
            MetadataRecord::UnregisterBroker(record) => {
                let id = NodeId(record.broker_id);
                self.registered_at.remove(&id);
                self.heartbeats.remove(id);
                self.full_disks.remove(id);
            }
            MetadataRecord::BrokerRegistrationChange(record) if record.fenced != 0 => {
                self.heartbeats.set_fenced(NodeId(record.broker_id), record.fenced == 1);
            }
            MetadataRecord::FenceBroker(record) => self.heartbeats.set_fenced(NodeId(record.id), true),
            MetadataRecord::UnfenceBroker(record) => self.heartbeats.set_fenced(NodeId(record.id), false),
            _ => {}
        }
    }

    pub fn create_topics(
        &mut self,
        request: &CreateTopicsRequest,
        budget: &mut MutationBudget,
    ) -> Outcome<CreateTopicsResponse> {
        let state = State { image: &self.image, config: &self.config, reports: &self.reports };
        TopicControl { state, policies: self.policies.control(state), full_disks: &self.full_disks, budget }
            .create(request, &self.metric_names, &mut self.random)
    }

    pub fn delete_topics(
        &self,
        request: &DeleteTopicsRequest,
        budget: &mut MutationBudget,
    ) -> Outcome<DeleteTopicsResponse> {
        let state = self.state();
        TopicControl { state, policies: self.policies.control(state), full_disks: &self.full_disks, budget }
            .delete(request)
    }

    pub fn create_partitions(
        &mut self,
        request: &CreatePartitionsRequest,
        budget: &mut MutationBudget,
    ) -> Outcome<CreatePartitionsResponse> {
        let state = State { image: &self.image, config: &self.config, reports: &self.reports };
        TopicControl { state, policies: self.policies.control(state), full_disks: &self.full_disks, budget }
            .create_partitions(request, &mut self.random)
    }

    pub fn elect_leaders(&self, request: &ElectLeadersRequest) -> Outcome<ElectLeadersResponse> {
        ReplicationControl { state: self.state() }.elect_leaders(request)
    }

    pub fn alter_partition_reassignments(
        &self,
        request: &AlterPartitionReassignmentsRequest,
    ) -> Outcome<AlterPartitionReassignmentsResponse> {
        ReassignmentControl { state: self.state() }.alter(request, &self.policies.control(self.state()))
    }

    pub fn list_partition_reassignments(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        ReassignmentControl { state: self.state() }.list(request)
    }

    pub fn incremental_alter_configs(
        &self,
        request: &IncrementalAlterConfigsRequest,
    ) -> Outcome<IncrementalAlterConfigsResponse> {
        ConfigControl { state: self.state() }.incremental_alter(request, &self.policies.control(self.state()))
    }

    pub fn alter_configs(&self, request: &AlterConfigsRequest) -> Outcome<AlterConfigsResponse> {
        ConfigControl { state: self.state() }.alter_all(request, &self.policies.control(self.state()))
    }

    /// Returns the messages with which topic policies have rejected requests since the last call, for the log.
    pub fn take_policy_violations(&mut self) -> Vec<String> {
        self.policies.take_violations()
    }

    pub fn alter_client_quotas(
        &self,
        request: &AlterClientQuotasRequest,
    ) -> Outcome<AlterClientQuotasResponse> {
        ClientQuotaControl { state: self.state() }.alter(request)
    }

    pub fn create_acls(&mut self, request: &CreateAclsRequest) -> Outcome<CreateAclsResponse> {
        let state = State { image: &self.image, config: &self.config, reports: &self.reports };
        AclControl { state, lookup: &self.acls }.create(request, &mut self.random)
    }

    pub fn delete_acls(&self, request: &DeleteAclsRequest) -> Outcome<DeleteAclsResponse> {
        AclControl { state: self.state(), lookup: &self.acls }.delete(request)
    }

    pub fn alter_user_scram_credentials(
        &self,
        request: &AlterUserScramCredentialsRequest,
    ) -> Outcome<AlterUserScramCredentialsResponse> {
        ScramControl { state: self.state() }.alter(request)
    }

    /// Creates a token for the principal `requester`, or for the [owner](crate::token_owner) that it names. The
    /// response does not name them. In all methods for tokens, `now` is the wall-clock time.
    pub fn create_token(
        &mut self,
        now: Millis,
        requester: &str,
        request: &CreateDelegationTokenRequest,
    ) -> Result<Outcome<CreateDelegationTokenResponse>, ErrorCode> {
        let state = State { image: &self.image, config: &self.config, reports: &self.reports };
        TokenControl { state, index: &self.tokens, now }.create(requester, request, &mut self.random)
    }

    pub fn renew_token(
        &mut self,
        now: Millis,
        requester: &str,
        request: &RenewDelegationTokenRequest,
    ) -> Result<Outcome<RenewDelegationTokenResponse>, ErrorCode> {
        self.token_control(now).renew(requester, request)
    }

    pub fn expire_token(
        &mut self,
        now: Millis,
        requester: &str,
        request: &ExpireDelegationTokenRequest,
    ) -> Result<Outcome<ExpireDelegationTokenResponse>, ErrorCode> {
        self.token_control(now).expire(requester, request)
    }

    /// Removes expired tokens, at most [`TOKENS_PER_SWEEP`](crate::TOKENS_PER_SWEEP) at a time.
    pub fn sweep_tokens(&self, now: Millis) -> Vec<MetadataRecord> {
        self.token_control(now).sweep()
    }

    /// Updates feature levels. `kraft_version` is the quorum's current level. All `voters` of the quorum must be known
    /// to support the requested levels.
    pub fn update_features(
        &self,
        request: &UpdateFeaturesRequest,
        kraft_version: i16,
        voters: &[NodeId],
    ) -> FeatureOutcome {
        FeatureControl { state: self.state(), kraft_version, voters }.update(request)
    }

    pub fn alter_partition(&self, request: &AlterPartitionRequest) -> Outcome<AlterPartitionResponse> {
        match self.cluster().check_epoch(NodeId(request.broker_id), request.broker_epoch) {
            Ok(()) => ReplicationControl { state: self.state() }.alter_partition(request),
            Err(rejection) => Outcome::answer(AlterPartitionResponse {
                error_code: rejection.code.code(),
                ..Default::default()
            }),
        }
    }

    pub fn assign_replicas_to_dirs(
        &self,
        request: &AssignReplicasToDirsRequest,
    ) -> Outcome<AssignReplicasToDirsResponse> {
        let state = self.state();
        let checked = match state.has_directories() {
            true => self.cluster().check_epoch(NodeId(request.broker_id), request.broker_epoch),
            false => Err(Rejection::bare(ErrorCode::UnsupportedVersion)),
        };
        match checked {
            Ok(()) => DirectoryControl { state }.assign(request, &self.full_disks),
            Err(rejection) => Outcome::answer(AssignReplicasToDirsResponse {
                error_code: rejection.code.code(),
                ..Default::default()
            }),
        }
    }

    pub fn allocate_producer_ids(
        &self,
        request: &AllocateProducerIdsRequest,
    ) -> Outcome<AllocateProducerIdsResponse> {
        let checked = self.cluster().check_epoch(NodeId(request.broker_id), request.broker_epoch);
        let allocated = checked.and_then(|()| ProducerIdControl { state: self.state() }.allocate(request));
        allocated.unwrap_or_else(|rejection| {
            Outcome::answer(AllocateProducerIdsResponse {
                error_code: rejection.code.code(),
                ..Default::default()
            })
        })
    }

    /// Registers a broker. `kraft_version` is the quorum's current level, which the broker must support.
    pub fn register_broker(
        &self,
        now: Monotonic,
        request: &BrokerRegistrationRequest,
        kraft_version: i16,
    ) -> Outcome<BrokerRegistrationResponse> {
        self.cluster().register(now, request, kraft_version, self.next_offset).unwrap_or_else(|rejection| {
            tracing::warn!(broker = request.broker_id, error = %rejection, "rejected a broker registration");
            Outcome::answer(BrokerRegistrationResponse {
                error_code: rejection.code.code(),
                ..Default::default()
            })
        })
    }

    pub fn heartbeat(
        &mut self,
        now: Monotonic,
        request: &BrokerHeartbeatRequest,
    ) -> Outcome<BrokerHeartbeatResponse> {
        let id = NodeId(request.broker_id);
        let registered = self.registered_at.get(&id).copied().unwrap_or(Offset::MAX);
        let (next, outcome) = match self.cluster().heartbeat(request, registered) {
            Ok(result) => result,
            Err(rejection) => {
                return Outcome::answer(BrokerHeartbeatResponse {
                    error_code: rejection.code.code(),
                    is_fenced: true,
                    ..Default::default()
                });
            }
        };
        self.heartbeats.touch(now, id, next.is_fenced(), Offset(request.current_metadata_offset));
        if let Some(broker) = self.image.cluster.broker(id) {
            self.full_disks.report(broker, &request.offline_log_dirs);
        }
        if next == BrokerState::ControlledShutdown {
            let last = self.next_offset.0 + outcome.records.len() as i64 - 1;
            self.heartbeats.start_controlled_shutdown(id, Offset(last));
        }
        outcome
    }

    /// Stores where a broker's logs end. Ignores the partitions that have a leader or another leader epoch.
    pub fn report_logs(&mut self, now: Monotonic, request: &ExtendedReportLogsRequest) -> ReportLogsResponse {
        if let Err(rejection) = self.cluster().check_epoch(NodeId(request.broker_id), request.broker_epoch) {
            return ReportLogsResponse { error_code: rejection.code.code(), ..Default::default() };
        }
        for key in self.reports.insert(&self.image, request) {
            self.recovery.check(now, key);
        }
        ReportLogsResponse::default()
    }

    /// Records that the heartbeat connection of the broker with this epoch has closed.
    pub fn lost(&mut self, now: Monotonic, id: NodeId, epoch: BrokerEpoch) {
        if self.image.cluster.broker(id).is_some_and(|broker| broker.epoch == epoch) {
            self.heartbeats.lost(now, id);
        }
    }

    pub fn unregister_broker(&self, request: &UnregisterBrokerRequest) -> Outcome<UnregisterBrokerResponse> {
        let result = self.cluster().unregister(NodeId(request.broker_id));
        let (error_code, error_message) = code_and_message(&result);
        // Kafka sends an empty message instead of null here.
        let error_message = Some(error_message.unwrap_or_default());
        let response = UnregisterBrokerResponse { error_code, error_message, ..Default::default() };
        Outcome::new(result.unwrap_or_default(), response)
    }

    pub fn register_controller(
        &self,
        request: &ControllerRegistrationRequest,
    ) -> Outcome<ControllerRegistrationResponse> {
        let result = self.cluster().register_controller(request);
        let (error_code, error_message) = code_and_message(&result);
        let error_message = Some(error_message.unwrap_or_default());
        let response = ControllerRegistrationResponse { error_code, error_message, ..Default::default() };
        Outcome::new(result.unwrap_or_default(), response)
    }

    pub fn unregister_controller(
        &self,
        request: &UnregisterControllerRequest,
    ) -> Outcome<UnregisterControllerResponse> {
        let result = self.cluster().unregister_controller(NodeId(request.controller_id));
        let (error_code, error_message) = code_and_message(&result);
        let error_message = Some(error_message.unwrap_or_default());
        let response = UnregisterControllerResponse { error_code, error_message, ..Default::default() };
        Outcome::new(result.unwrap_or_default(), response)
    }

    /// Fences one broker whose session has expired, or returns no records if there is none. Call it when
    /// [`Self::next_session_end`] has passed, and again after each fencing, because the next one must see the new
    /// leaders.
    pub fn fence_stale_broker(&self, now: Monotonic) -> Vec<MetadataRecord> {
        let Some(id) = self.heartbeats.stale(now, self.own_broker()) else { return Vec::new() };
        tracing::warn!(broker = id.0, "fencing broker: its session expired without a heartbeat");
        self.cluster().fence(id)
    }

    /// Fences a broker whose exit the [`ExitDetector`](crate::ExitDetector) has reported. Returns no records if its
    /// heartbeat connection is still open, which contradicts that.
    pub fn fence_exited_broker(&self, id: NodeId, epoch: BrokerEpoch) -> Vec<MetadataRecord> {
        if !self.is_unfenced(id, epoch) || self.heartbeats.is_connected(id) {
            return Vec::new();
        }
        tracing::warn!(
            broker = id.0,
            "fencing broker: its connections have closed, and its port refuses new ones"
        );
        self.cluster().fence(id)
    }

    /// Returns whether the broker is registered with this epoch, and unfenced.
    pub fn is_unfenced(&self, id: NodeId, epoch: BrokerEpoch) -> bool {
        self.image.cluster.broker(id).is_some_and(|broker| broker.epoch == epoch && !broker.fenced)
    }

    /// Reports that this process was paused for `ms`. See [`Heartbeats::was_paused`].
    pub fn was_paused(&mut self, ms: i64) {
        self.heartbeats.was_paused(ms);
    }

    /// Returns when the next broker will be fenced unless it sends a heartbeat.
    pub fn next_session_end(&self) -> Option<Monotonic> {
        self.heartbeats.next_end(self.own_broker())
    }

    /// The broker of this very process, once it has registered. Another incarnation with the node's id is not it.
    fn own_broker(&self) -> Option<NodeId> {
        let broker = self.image.cluster.broker(self.config.node_id)?;
        self.config.is_own(broker.incarnation).then_some(broker.id)
    }

    /// Moves leaders back to preferred replicas (`auto.leader.rebalance.enable`).
    pub fn balance_leaders(&self) -> Vec<MetadataRecord> {
        ReplicationControl { state: self.state() }.balance(ELECTIONS_PER_ROUND)
    }

    /// Moves leaders away from brokers in maintenance, and back to those that have ended it, at most
    /// [`ELECTIONS_PER_ROUND`] at a time. The caller must append the records.
    pub fn elect_for_maintenance(&mut self) -> Vec<MetadataRecord> {
        self.maintenance.elect(
            State { image: &self.image, config: &self.config, reports: &self.reports },
            ELECTIONS_PER_ROUND,
        )
    }

    /// Returns whether [`Self::elect_for_maintenance`] has work.
    pub fn is_maintenance_due(&self) -> bool {
        self.maintenance.is_due()
    }

    /// Elects the best reported logs of partitions without ISR and ELR, at most [`ELECTIONS_PER_ROUND`] at a time. The
    /// caller must append the records.
    pub fn elect_best_logs(&mut self, now: Monotonic) -> Vec<MetadataRecord> {
        let state = State { image: &self.image, config: &self.config, reports: &self.reports };
        self.recovery.elect(now, state, ELECTIONS_PER_ROUND)
    }

    /// Returns when [`Self::elect_best_logs`] next has work.
    pub fn next_best_log_check(&self) -> Monotonic {
        self.recovery.deadline()
    }

    /// Elects for leaderless partitions whose topics allow unclean elections.
    pub fn elect_uncleanly(&self) -> Vec<MetadataRecord> {
        ReplicationControl { state: self.state() }.elect_uncleanly(ELECTIONS_PER_ROUND)
    }

    /// Moves the log on when nothing else does, so that followers see that the leader lives.
    pub fn no_op(&self) -> Vec<MetadataRecord> {
        match self.image.features.metadata_version() {
            Some(_) => vec![MetadataRecord::NoOp(NoOpRecord {})],
            None => Vec::new(),
        }
    }

    fn cluster(&self) -> ClusterControl<'_> {
        ClusterControl { state: self.state(), heartbeats: &self.heartbeats }
    }

    fn token_control(&self, now: Millis) -> TokenControl<'_> {
        TokenControl { state: self.state(), index: &self.tokens, now }
    }

    fn state(&self) -> State<'_> {
        State { image: &self.image, config: &self.config, reports: &self.reports }
    }
}
