//! Opens and closes a broker's listeners as its dynamic `listeners` and `listener.security.protocol.map` change.
//!
//! As in Apache Kafka, listeners are matched by name, so an open listener keeps its address and its TLS and SASL
//! configs. One that the file advertises stays open. A listener whose TLS or SASL configs cannot be loaded stays
//! closed. Errors are reported and do not stop the node, because only a running cluster can correct the config.

use std::sync::Arc;

use ottla_metadata::configs::ConfigValue;
use ottla_runtime::loops;
use tokio::sync::Notify;
use tracing::{error, info, warn};

use super::listeners::{ClosedPort, Network, OpenPort};
use crate::broker::context::BrokerContext;
use crate::broker::context::notices::Subject::{AddedListener, ListenerAtStart};
use crate::config::dynamic::{LISTENER_CONFIGS, with_dynamic_listeners};
use crate::config::{Endpoint, SecurityProtocol};
use crate::security::Security;

/// The listeners of a broker, without its controller listeners.
pub struct DynamicListeners {
    broker: Arc<BrokerContext>,
    network: Arc<Network>,
    security: Arc<Security>,
    machine: Arc<dyn ottla_transport::Network>,
    /// The listeners whose ports are bound.
    bound: Vec<Endpoint>,
    /// The listeners that should be open, with their protocols.
    pub wanted: Vec<Endpoint>,
    /// The values of [`LISTENER_CONFIGS`] that were applied last.
    applied: [Option<ConfigValue>; 2],
}

/// When a change is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Time {
    Start,
    Running,
}

impl DynamicListeners {
    /// Starts with the listeners of the file, which the caller has bound.
    pub fn new(
        broker: &Arc<BrokerContext>,
        network: &Arc<Network>,
        security: &Arc<Security>,
        machine: Arc<dyn ottla_transport::Network>,
    ) -> Self {
        let bound = Vec::from_iter(broker.config.broker_listeners().cloned());
        let applied = LISTENER_CONFIGS.map(|name| broker.config.layers().broker(name));
        let (broker, network, security) = (Arc::clone(broker), Arc::clone(network), Arc::clone(security));
        Self { broker, network, security, machine, wanted: bound.clone(), bound, applied }
    }

    /// Applies the current metadata to the ports of the file, before any of them listens.
    pub async fn apply_at_start(&mut self, ports: &mut Vec<ClosedPort>) {
        let (removed, added) = self.changes(Time::Start);
        removed.iter().for_each(|endpoint| self.security.close(&endpoint.listener));
        // The listeners of the file have been loaded without their dynamic configs.
        ports.retain(|port| !removed.contains(&port.endpoint) && self.load(&port.endpoint, Time::Start));
        self.bound = ports.iter().map(|port| port.endpoint.clone()).collect();
        for endpoint in added {
            ports.extend(self.bind(endpoint, Time::Start, Ok).await);
        }
    }

    /// Applies the metadata whenever `changed` is notified, until the node stops. `serve` serves new ports.
    pub async fn follow(mut self, changed: Arc<Notify>, serve: impl Fn(Vec<OpenPort>)) {
        loop {
            tokio::select! {
                biased;
                () = self.network.stopped() => return,
                () = changed.notified() => {}
            }
            let (removed, added) = self.changes(Time::Running);
            for endpoint in removed {
                self.network.close(&endpoint.listener).await;
                self.security.close(&endpoint.listener);
                info!("closed listener {endpoint}");
            }
            for endpoint in added {
                if let Some(port) = self.bind(endpoint, Time::Running, ClosedPort::open).await {
                    info!("listening on {} ({})", port.address, port.endpoint.listener);
                    serve(vec![port]);
                }
            }
        }
    }

    /// Loads the TLS and SASL configs of a listener. Logs a failure, and returns whether the listener can be opened.
    fn load(&self, endpoint: &Endpoint, time: Time) -> bool {
        loop {
            let layers = self.broker.layers();
            let loaded = match endpoint.protocol {
                SecurityProtocol::Plaintext => self.security.open_dynamic(endpoint, &layers),
                _ => loops::run_long_here(|| self.security.open_dynamic(endpoint, &layers)),
            };
            // A change that was published meanwhile has not reached this listener.
            if self.broker.layers().dynamic_broker == layers.dynamic_broker {
                return loaded
                    .inspect_err(|cause| {
                        error!("listener {endpoint} is not opened: {cause}");
                        self.report_closed(endpoint, time);
                    })
                    .is_ok();
            }
        }
    }

    /// Loads a listener, binds its port and passes that to `then`. Logs a failure of any step.
    async fn bind<T>(
        &mut self,
        endpoint: Endpoint,
        time: Time,
        then: impl FnOnce(ClosedPort) -> Result<T, ottla_transport::ListenError>,
    ) -> Option<T> {
        if !self.load(&endpoint, time) {
            return None;
        }
        let port = self.network.bind(&*self.machine, &endpoint, &self.broker.config.network).await;
        let result = port.and_then(then);
        match &result {
            Ok(_) => {
                self.forget_closed(|name| name == endpoint.listener);
                self.bound.push(endpoint);
            }
            Err(error) => {
                error!("cannot open the dynamic listener {endpoint}: {error}");
                self.report_closed(&endpoint, time);
                self.security.close(&endpoint.listener);
            }
        }
        result.ok()
    }

    /// The cause stays in the log, because it can quote configs.
    fn report_closed(&self, Endpoint { listener, .. }: &Endpoint, time: Time) {
        let (subject, id) =
            (if time == Time::Start { ListenerAtStart } else { AddedListener }, self.broker.node_id);
        let message = format!(
            "listener {listener} of broker {id} is not open; its log has the cause. Correct the broker's dynamic \
             configs, and restart it"
        );
        self.broker.notices.set(subject(listener.clone()), message);
    }

    fn forget_closed(&self, is_over: impl Fn(&str) -> bool) {
        self.broker
            .notices
            .clear(|it| matches!(it, ListenerAtStart(name) | AddedListener(name) if is_over(name)));
    }

    /// Returns the listeners to close, which it removes from `bound`, and those to open.
    fn changes(&mut self, time: Time) -> (Vec<Endpoint>, Vec<Endpoint>) {
        let (file, layers) = (&self.broker.config, self.broker.layers());
        let values = LISTENER_CONFIGS.map(|name| layers.broker(name));
        if self.applied == values {
            return (Vec::new(), Vec::new());
        }
        self.applied = values;
        let (effective, problems) = with_dynamic_listeners(file, &layers);
        for problem in problems {
            error!("{problem}");
        }
        let mut wanted: Vec<Endpoint> = effective.broker_listeners().cloned().collect();
        for endpoint in file.broker_listeners() {
            if named(&wanted, endpoint).is_none() && named(&file.advertised_listeners, endpoint).is_some() {
                warn!(
                    "keeping listener {endpoint}, which is advertised but missing from the dynamic config listeners"
                );
                wanted.push(endpoint.clone());
            }
        }
        wanted.retain_mut(|endpoint| {
            // Without an entry in the map the protocol is unknown, unless the file defines the listener.
            let of_file = named(&file.listeners, endpoint).map(|endpoint| endpoint.protocol);
            let protocol = effective.security_protocol(&endpoint.listener).or(of_file);
            protocol.map(|protocol| endpoint.protocol = protocol).is_some()
        });
        self.wanted.clone_from(&wanted);
        self.forget_closed(|name| wanted.iter().all(|it| it.listener != name));
        // Only a controller accepts a new protocol for an open listener. That ends plaintext service at once, and
        // otherwise applies at the next start.
        let is_removed = |open: &mut Endpoint| {
            let may_change = time == Time::Start || open.protocol == SecurityProtocol::Plaintext;
            named(&wanted, open).is_none_or(|wanted| may_change && wanted.protocol != open.protocol)
        };
        let removed = self.bound.extract_if(.., is_removed).collect();
        wanted.retain(|endpoint| {
            let open = named(&self.bound, endpoint);
            if let Some(open) = open.filter(|open| (&open.host, open.port) != (&endpoint.host, endpoint.port))
            {
                warn!(
                    "listener {open} keeps its address, although the dynamic config listeners has {endpoint}"
                );
            }
            open.is_none()
        });
        (removed, wanted)
    }
}

/// Returns the endpoint in `endpoints` that has the listener name of `endpoint`.
fn named<'a>(endpoints: &'a [Endpoint], endpoint: &Endpoint) -> Option<&'a Endpoint> {
    endpoints.iter().find(|other| other.listener == endpoint.listener)
}
