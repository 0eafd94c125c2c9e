//! Brokers and controllers: registration, heartbeats, fencing, controlled shutdown.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use ottla_metadata::features::{KRAFT_VERSION, METADATA_VERSION};
use ottla_model::{BrokerEpoch, ErrorCode, Monotonic, NodeId, Offset, Uuid};
use ottla_protocol::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_protocol::api::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse, Feature, Listener,
};
use ottla_protocol::api::controller_registration::ControllerRegistrationRequest;
use ottla_protocol::records::metadata::{
    BrokerEndpoint, BrokerFeature, BrokerRegistrationChangeRecord, ControllerEndpoint, ControllerFeature,
    MetadataRecord, RegisterBrokerRecord, RegisterControllerRecord, UnregisterBrokerRecord,
    UnregisterControllerRecord,
};

use crate::configs::ConfigControl;
use crate::directories::DirectoryControl;
use crate::heartbeats::{BrokerState, HeartbeatState, Heartbeats};
use crate::replication::{BrokerChange, ReplicationControl};
use crate::{Outcome, Rejection, State};

/// The ids of PLAINTEXT, SSL, SASL_PLAINTEXT and SASL_SSL.
const SECURITY_PROTOCOLS: RangeInclusive<i16> = 0..=3;

const FENCE: i8 = 1;
const UNFENCE: i8 = -1;

pub(crate) struct ClusterControl<'a> {
    pub state: State<'a>,
    pub heartbeats: &'a Heartbeats,
}

impl ClusterControl<'_> {
    /// Registers a broker or a new incarnation of one. `next_offset` becomes its epoch.
    pub fn register(
        &self,
        now: Monotonic,
        request: &BrokerRegistrationRequest,
        kraft_version: i16,
        next_offset: Offset,
    ) -> Result<Outcome<BrokerRegistrationResponse>, Rejection> {
        if *request.cluster_id != *self.state.config.cluster_id {
            let message = format!(
                "Expected cluster ID {}, but got cluster ID {}",
                self.state.config.cluster_id, request.cluster_id
            );
            return Err(Rejection::new(ErrorCode::InconsistentClusterId, message));
        }
        let id = NodeId(request.broker_id);
        let existing = self.state.broker(id);
        let same_incarnation = existing.filter(|broker| broker.incarnation == request.incarnation_id);
        // The broker of this very process is alive in no other one: the node's directories are locked.
        let is_own = self.state.config.is_own(request.incarnation_id);
        let other_may_live = !is_own && self.heartbeats.has_valid_session(now, id);
        if existing.is_some() && same_incarnation.is_none() && other_may_live {
            let message = "Another broker is registered with that broker id. If the broker was recently restarted this \
                           should self-resolve once the heartbeat manager expires the broker's session.";
            return Err(Rejection::new(ErrorCode::DuplicateBrokerRegistration, message));
        }
        if request.is_migrating_zk_broker {
            let message = "Controller does not support registering ZK brokers.";
            return Err(Rejection::new(ErrorCode::BrokerIdNotRegistered, message));
        }
        if self.state.has_directories() {
            self.check_directories(id, &request.log_dirs)?;
        }
        let features = self.check_features(&request.features, kraft_version)?;
        let end_points = endpoints(&request.listeners)?;
        // A negative id would be taken for "no leader" or "no change" in partition records.
        if id.0 < 0 {
            return Err(Rejection::new(
                ErrorCode::InvalidRegistration,
                format!("Broker id {id} is negative"),
            ));
        }

        let mut records = Vec::new();
        if same_incarnation.is_none() {
            // An unregistered broker may still be in an ELR, because Apache Kafka's controllers leave it there.
            let clean =
                existing.is_some_and(|broker| broker.epoch == BrokerEpoch(request.previous_broker_epoch));
            let change = match clean {
                true => BrokerChange::Gone(id),
                false if self.state.elr_enabled() => BrokerChange::Lost(id),
                false => BrokerChange::Doubted(id),
            };
            records.extend(ReplicationControl { state: self.state }.on_broker(change));
        }
        let epoch = same_incarnation.map_or(next_offset.0, |broker| broker.epoch.0);
        records.push(MetadataRecord::RegisterBroker(RegisterBrokerRecord {
            broker_id: id.0,
            is_migrating_zk_broker: false,
            incarnation_id: request.incarnation_id,
            broker_epoch: epoch,
            end_points,
            features,
            rack: request.rack.clone(),
            fenced: same_incarnation.is_none_or(|broker| broker.fenced),
            in_controlled_shutdown: same_incarnation.is_some_and(|broker| broker.in_controlled_shutdown),
            log_dirs: if self.state.has_directories() { request.log_dirs.clone() } else { Vec::new() },
            cordoned_log_dirs: None,
        }));
        Ok(Outcome::new(records, BrokerRegistrationResponse { broker_epoch: epoch, ..Default::default() }))
    }

    fn check_directories(&self, id: NodeId, directories: &[Uuid]) -> Result<(), Rejection> {
        let reject = |message: String| Err(Rejection::new(ErrorCode::InvalidRegistration, message));
        if directories.is_empty() {
            return reject("No directories specified in request".into());
        }
        if directories.iter().any(Uuid::is_reserved) {
            return reject("Reserved directory ID in request".into());
        }
        let mut sorted = directories.to_vec();
        sorted.sort_unstable();
        if sorted.windows(2).any(|pair| pair[0] == pair[1]) {
            return reject("Duplicate directory ID in request".into());
        }
        for other in self.state.brokers().filter(|broker| broker.id != id) {
            if let Some(taken) = directories.iter().find(|directory| other.directories.contains(directory)) {
                return reject(format!("Broker {} is already registered with directory {taken}", other.id));
            }
        }
        Ok(())
    }

    /// Checks that the broker supports the level of every feature. A feature that is not finalized has level 0, and a
    /// feature that the broker does not name is supported at level 0 only.
    fn check_features(
        &self,
        offered: &[Feature],
        kraft_version: i16,
    ) -> Result<Vec<BrokerFeature>, Rejection> {
        let finalized = &self.state.image.features;
        let check = |name: &str, min: i16, max: i16| {
            let level = if name == KRAFT_VERSION { kraft_version } else { finalized.level(name) };
            if (min..=max).contains(&level) {
                return Ok(());
            }
            let message = format!(
                "Unable to register because the broker does not support finalized version {level} of {name}. The \
                 broker wants a version between {min} and {max}, inclusive."
            );
            Err(Rejection::new(ErrorCode::UnsupportedVersion, message))
        };
        for feature in offered {
            check(&feature.name, feature.min_supported_version, feature.max_supported_version)?;
        }
        let is_offered = |name: &str| offered.iter().any(|feature| feature.name == name);
        if !is_offered(METADATA_VERSION) {
            let message = format!("Request features do not contain '{METADATA_VERSION}'");
            return Err(Rejection::new(ErrorCode::InvalidRegistration, message));
        }
        for name in
            finalized.iter().map(|(name, _)| name).chain([KRAFT_VERSION]).filter(|name| !is_offered(name))
        {
            check(name, 0, 0)?;
        }
        let feature = |feature: &Feature| BrokerFeature {
            name: feature.name.clone(),
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
        };
        Ok(offered.iter().map(feature).collect())
    }

    /// The epoch a broker's request carries must be that of its registration.
    pub fn check_epoch(&self, id: NodeId, epoch: i64) -> Result<(), Rejection> {
        let message = match self.state.broker(id) {
            Some(broker) if broker.epoch.0 == epoch => return Ok(()),
            Some(broker) => format!("Expected broker epoch {}, but got broker epoch {epoch}", broker.epoch),
            None => format!("No broker registration found for broker id {id}"),
        };
        Err(Rejection::new(ErrorCode::StaleBrokerEpoch, message))
    }

    /// Returns the broker's next state, the records that lead there, and the response. `registered` is the offset of
    /// its registration record.
    pub fn heartbeat(
        &self,
        request: &BrokerHeartbeatRequest,
        registered: Offset,
    ) -> Result<(BrokerState, Outcome<BrokerHeartbeatResponse>), Rejection> {
        let (id, epoch) = (NodeId(request.broker_id), request.broker_epoch);
        self.check_epoch(id, epoch)?;
        let replication = ReplicationControl { state: self.state };
        let metadata_offset = Offset(request.current_metadata_offset);
        // A broker that returns with fewer directories must not lead in the lost ones, so it stays fenced until the
        // loss is recorded.
        let lost_directories = self.state.has_directories()
            && self.state.broker(id).is_some_and(|broker| {
                broker.fenced
                    && broker.directories.iter().any(|directory| request.offline_log_dirs.contains(directory))
            });
        let fence = request.want_fence || lost_directories;
        let reported = HeartbeatState { fence, shut_down: request.want_shut_down, metadata_offset };
        let (current, next) =
            self.heartbeats.next_state(id, reported, registered, || replication.leads_any(id));
        let mut records = Vec::new();
        if next != current {
            match next {
                BrokerState::Unfenced => {
                    records.push(change(id, epoch, |record| record.fenced = UNFENCE));
                    records.extend(replication.on_broker(BrokerChange::Unfenced(id)));
                }
                BrokerState::ControlledShutdown => {
                    if !self.state.broker(id).is_some_and(|broker| broker.in_controlled_shutdown) {
                        records.push(change(id, epoch, |record| record.in_controlled_shutdown = 1));
                    }
                    records.extend(replication.on_broker(BrokerChange::Gone(id)));
                }
                // Do not fence a broker twice. A broker that is about to stop keeps sending heartbeats, and each new
                // record would prompt another heartbeat.
                BrokerState::ShutdownNow if self.state.broker(id).is_some_and(|broker| broker.fenced) => {}
                BrokerState::Fenced | BrokerState::ShutdownNow => records.extend(self.fence(id)),
            }
        }
        if self.state.has_directories() {
            records.extend(self.offline_directories(id, epoch, &request.offline_log_dirs));
        }
        if let Some(cordoned) = &request.cordoned_log_dirs
            && self.state.metadata_version().supports_cordoned_directories()
            && self
                .state
                .broker(id)
                .is_some_and(|broker| broker.cordoned_directories.as_ref() != Some(cordoned))
        {
            records.push(change(id, epoch, |record| record.cordoned_log_dirs = Some(cordoned.clone())));
        }
        let response = BrokerHeartbeatResponse {
            is_caught_up: metadata_offset >= registered,
            is_fenced: next.is_fenced(),
            should_shut_down: next == BrokerState::ShutdownNow,
            ..Default::default()
        };
        Ok((next, Outcome::new(records, response)))
    }

    fn offline_directories(&self, id: NodeId, epoch: i64, offline: &[Uuid]) -> Vec<MetadataRecord> {
        let Some(broker) = self.state.broker(id) else { return Vec::new() };
        let (lost, left): (Vec<Uuid>, Vec<Uuid>) =
            broker.directories.iter().partition(|directory| offline.contains(directory));
        if lost.is_empty() {
            return Vec::new();
        }
        let mut records = DirectoryControl { state: self.state }.on_offline(id, &lost);
        // In the record, an empty list of directories means no change. Such a record would have no effect, and every
        // heartbeat would write it again.
        if !left.is_empty() {
            records.push(change(id, epoch, |record| record.log_dirs = left));
        }
        records
    }

    /// Fences a broker: first the changes to its partitions, then the registration change.
    pub fn fence(&self, id: NodeId) -> Vec<MetadataRecord> {
        let Some(broker) = self.state.broker(id) else { return Vec::new() };
        let mut records = ReplicationControl { state: self.state }.on_broker(BrokerChange::Gone(id));
        records.push(change(id, broker.epoch.0, |record| record.fenced = FENCE));
        records
    }

    pub fn unregister(&self, id: NodeId) -> Result<Vec<MetadataRecord>, Rejection> {
        let Some(broker) = self.state.broker(id) else {
            let message = format!("Broker ID {id} is not currently registered");
            return Err(Rejection::new(ErrorCode::BrokerIdNotRegistered, message));
        };
        let mut records = ReplicationControl { state: self.state }.on_broker(BrokerChange::Lost(id));
        records.push(MetadataRecord::UnregisterBroker(UnregisterBrokerRecord {
            broker_id: id.0,
            broker_epoch: broker.epoch.0,
        }));
        records.extend(ConfigControl { state: self.state }.unlist(id));
        Ok(records)
    }

    pub fn register_controller(
        &self,
        request: &ControllerRegistrationRequest,
    ) -> Result<Vec<MetadataRecord>, Rejection> {
        if !self.state.metadata_version().supports_controller_registration() {
            let message = "The current MetadataVersion is too old to support controller registrations.";
            return Err(Rejection::new(ErrorCode::UnsupportedVersion, message));
        }
        let endpoint =
            |listener: &ottla_protocol::api::controller_registration::Listener| ControllerEndpoint {
                name: listener.name.clone(),
                host: listener.host.clone(),
                port: listener.port,
                security_protocol: listener.security_protocol,
            };
        let feature = |feature: &ottla_protocol::api::controller_registration::Feature| ControllerFeature {
            name: feature.name.clone(),
            min_supported_version: feature.min_supported_version,
            max_supported_version: feature.max_supported_version,
        };
        Ok(vec![MetadataRecord::RegisterController(RegisterControllerRecord {
            controller_id: request.controller_id,
            incarnation_id: request.incarnation_id,
            zk_migration_ready: false,
            end_points: request.listeners.iter().map(endpoint).collect(),
            features: request.features.iter().map(feature).collect(),
        })])
    }

    pub fn unregister_controller(&self, id: NodeId) -> Result<Vec<MetadataRecord>, Rejection> {
        if !self.state.metadata_version().supports_unregister_controller() {
            let message = "The current MetadataVersion is too old to support controller unregistrations.";
            return Err(Rejection::new(ErrorCode::UnsupportedVersion, message));
        }
        if self.state.image.cluster.controller(id).is_none() {
            let message = format!("Controller ID {id} is not currently registered");
            return Err(Rejection::new(ErrorCode::ControllerIdNotRegistered, message));
        }
        if id == self.state.config.node_id {
            let message = "Controller cannot unregister itself while it is active.";
            return Err(Rejection::new(ErrorCode::InvalidRequest, message));
        }
        Ok(vec![MetadataRecord::UnregisterController(UnregisterControllerRecord { controller_id: id.0 })])
    }
}

/// Converts a broker's listeners to the endpoints of its registration. If a name occurs twice, the last entry wins.
///
/// Errors: INVALID_REGISTRATION for an empty name or an unknown security protocol, which Apache Kafka nodes could not
/// replay.
fn endpoints(listeners: &[Listener]) -> Result<Vec<BrokerEndpoint>, Rejection> {
    let last: BTreeMap<&str, usize> =
        listeners.iter().enumerate().map(|(position, listener)| (listener.name.as_str(), position)).collect();
    let mut endpoints = Vec::new();
    for (position, Listener { name, host, port, security_protocol }) in listeners.iter().cloned().enumerate()
    {
        if name.is_empty() {
            return Err(Rejection::new(ErrorCode::InvalidRegistration, "A listener has no name"));
        }
        if !SECURITY_PROTOCOLS.contains(&security_protocol) {
            let message = format!("Unknown security protocol {security_protocol} in listener {name}");
            return Err(Rejection::new(ErrorCode::InvalidRegistration, message));
        }
        if last[name.as_str()] == position {
            endpoints.push(BrokerEndpoint { name, host, port, security_protocol });
        }
    }
    Ok(endpoints)
}

fn change(id: NodeId, epoch: i64, set: impl FnOnce(&mut BrokerRegistrationChangeRecord)) -> MetadataRecord {
    let mut record =
        BrokerRegistrationChangeRecord { broker_id: id.0, broker_epoch: epoch, ..Default::default() };
    set(&mut record);
    MetadataRecord::BrokerRegistrationChange(record)
}
