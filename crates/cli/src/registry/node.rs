//! The schema registry and the HTTP proxy as hosted services, each on its own port.

use std::sync::{Arc, OnceLock};

use ottla_admin::login::{Identity, MECHANISMS, Routes};
use ottla_client::ClientConfig;
use ottla_registry::{AccessConfig, LocalRights, Registry, SchemaTopic, TopicConfig};
use ottla_schemas::store::Level;
use ottla_server::config::ServerConfig;
use ottla_server::http::ServicePort;
use ottla_server::services::{HttpPort, Logins, Service, ServiceContext};

use super::announce;
use crate::http_service::{caller_addresses, client_at, identity_at};

/// The registry of one broker. Its parts exist once the broker serves clients.
#[derive(Clone, Debug, Default)]
pub struct NodeRegistry {
    topic: Arc<OnceLock<SchemaTopic>>,
    registry: Arc<OnceLock<Registry>>,
}

impl NodeRegistry {
    /// Returns the registry's topic. Every broker has it, and reads it from its first use on.
    pub fn topic(&self) -> Option<&SchemaTopic> {
        self.topic.get()
    }

    /// Returns the registry, if this broker serves one.
    pub fn registry(&self) -> Option<&Registry> {
        self.registry.get()
    }

    /// Returns the services. They must start before those that use this registry.
    ///
    /// The reader of the topic is a service of its own, because schema validation needs it even if nobody can log in.
    pub fn services(&self, config: &ServerConfig) -> Vec<Service> {
        let slot = Arc::clone(&self.topic);
        let reader = Service::new("reader of schemas", move |context| {
            let topic = SchemaTopic::new(topic_config(&context)?);
            slot.get_or_init(|| topic.clone());
            Ok(async {
                tokio::select! {
                    () = topic.run() => {}
                    () = context.stop.received() => {}
                }
            })
        });
        let own = self.clone();
        let registry = Service::new("schema registry", move |context| {
            if let Some(port) = &context.ports.registry {
                let topic = own.topic().ok_or("the reader of its topic is off")?;
                let registry = serve_registry(&context, port, topic)?;
                own.registry.get_or_init(|| registry);
            }
            Ok(context.stop.received())
        });
        let proxy = Service::new("HTTP proxy", |context| {
            if let Some(port) = &context.ports.proxy {
                let allows_anonymous = context.config.registry.allows_anonymous_proxy;
                let access =
                    access(&context, port, identity_at(&context.client, &context.logins)?, allows_anonymous)?;
                port.mount(ottla_registry::proxy(access.clone()));
                announce(super::Service::Proxy, port.url(), &access);
            }
            Ok(context.stop.received())
        });
        let (registry, proxy) = (registry.with_port(HttpPort::Registry), proxy.with_port(HttpPort::Proxy));
        [reader, registry].into_iter().chain(config.registry.proxy_listener.as_ref().map(|_| proxy)).collect()
    }
}

fn topic_config(context: &ServiceContext<'_>) -> Result<TopicConfig, String> {
    let (own, node) = (&context.config.registry, &context.node_client);
    Ok(TopicConfig {
        client: ClientConfig::new(&node.bootstrap_servers).with_loaded_security(node.security.clone()),
        name: own.topic.clone(),
        level: Level::parse(&own.level).map_err(|error| error.message)?,
        schema_bytes_max: own.schema_bytes_max,
        replication_factor: Some(context.config.offsets.topic_replication_factor),
    })
}

fn serve_registry(
    context: &ServiceContext<'_>,
    port: &ServicePort,
    topic: &SchemaTopic,
) -> Result<Registry, String> {
    // Where clients need certificates or Kerberos, callers cannot log in, but may still read.
    let Logins { listeners, refusal, is_incomplete } = &context.logins;
    let identity = match *is_incomplete
        || refusal.is_some()
        || listeners.iter().any(|(it, _)| MECHANISMS.contains(&it.as_str()))
    {
        true => identity_at(&context.client, &context.logins)?,
        false => (Identity::Shared, Routes::default()),
    };
    let access = access(context, port, identity, context.config.registry.allows_anonymous_writes)?;
    let registry = Registry::new(topic.clone(), access.clone());
    port.mount(registry.handler());
    announce(super::Service::Registry, port.url(), &access);
    Ok(registry)
}

fn access(
    context: &ServiceContext<'_>,
    port: &ServicePort,
    (identity, routes): (Identity, Routes),
    allows_anonymous: bool,
) -> Result<AccessConfig, String> {
    let (listener, client) = (&context.client, client_at(&context.client)?);
    let local_rights = match (listener.admits_anonymous(), &context.config.authorizer) {
        (false, _) => LocalRights::None,
        (true, Some(_)) => LocalRights::OfAnonymous,
        (true, None) => LocalRights::All,
    };
    let (address, addresses) = (port.address().ip(), caller_addresses(&context.cluster));
    Ok(AccessConfig { client, identity, routes, address, allows_anonymous, local_rights, addresses })
}
