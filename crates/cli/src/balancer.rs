//! The balancer as a hosted service, on the unfenced broker with the lowest id.
//!
//! While there is nothing to do it only waits for changes of the node's metadata: it has no client and no thread.

use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use ottla_admin::balancer::{self, ConfigSource, Configs, Event, STALLED, Until};
use ottla_balancer::{BalancerConfig, Goal, Rate, Rates, State, Status};
use ottla_client::{Admin, ClientConfig};
use ottla_http::metrics::{Labels, Page};
use ottla_metadata::ConfigResource;
use ottla_server::services::{ClusterWatch, Service};
use tokio::time::timeout;
use tracing::{info, warn};

/// The last status of the running loop. The loop owns it, so it disappears when the loop ends or is cancelled.
type Published = Arc<Mutex<Weak<Mutex<Status>>>>;

/// Returns the service, which every broker has.
pub fn service() -> Service {
    Service::new("balancer", |context| {
        let (node, published) = (context.node_client, Published::default());
        let client = ClientConfig::new(&node.bootstrap_servers).with_loaded_security(node.security);
        let client = client.with("client.id", "ottla-balancer").map_err(|error| error.to_string())?;
        if let Some(http) = context.http {
            let (cluster, published) = (context.cluster.clone(), Arc::clone(&published));
            http.add_series(move |page| {
                if cluster.is_designated() {
                    let status = lock(&published).upgrade().map(|status| lock(&status).clone());
                    write_series(page, &status.unwrap_or_default());
                }
            });
        }
        let work = move |cluster| run(cluster, client.clone(), Arc::clone(&published));
        Ok(context.cluster.run_on_one_broker(context.stop, has_work, work))
    })
}

/// Returns whether the mode is not `off`, a broker is retiring, or an earlier loop has left something behind.
fn has_work(cluster: &ClusterWatch) -> bool {
    let configs = cluster.configs();
    let rates_of = |broker| -> Rates {
        let own = configs.of(&ConfigResource::broker(broker));
        Rate::ALL
            .into_iter()
            .filter_map(|rate| Some((rate, own.get(rate.name())?.trim().parse().ok()?)))
            .collect()
    };
    let rates: Vec<Rates> = cluster.live_brokers().into_iter().map(rates_of).collect();
    !ottla_balancer::is_idle(&config(cluster), &rates)
        || configs.of(&ConfigResource::default_broker()).contains_key(STALLED)
}

fn values(cluster: &ClusterWatch) -> Configs {
    let layers = cluster.layers();
    let value = |name: &str| Some((name.to_owned(), layers.broker_if_set(name)?.to_string()));
    BalancerConfig::NAMES.into_iter().filter_map(value).collect()
}

/// Returns the config without its invalid values, which only Apache Kafka can have stored. The loop reports them.
fn config(cluster: &ClusterWatch) -> BalancerConfig {
    let mut config = BalancerConfig::default();
    for (name, value) in values(cluster) {
        let _ = config.set(&name, &value);
    }
    config
}

/// Runs the loop until nothing is left to do.
async fn run(mut cluster: ClusterWatch, client: ClientConfig, published: Published) {
    let admin = match Admin::new(&client) {
        Ok(admin) => admin,
        Err(error) => return warn!(%error, "cannot start the balancer"),
    };
    info!("the balancer is running on this broker");
    let status = Arc::new(Mutex::new(Status { state: State::Waiting, ..Status::default() }));
    *lock(&published) = Arc::downgrade(&status);
    loop {
        let view = cluster.clone();
        let source = ConfigSource::Local(Box::new(move || values(&view)));
        let sink = |event| {
            if let Event::Status(new) = event {
                *lock(&status) = new;
            }
        };
        if let Err(error) = balancer::run(&admin, source, Until::Off, pending(), sink).await {
            warn!(%error, "the balancer has failed");
        }
        if !has_work(&cluster) {
            return info!("the balancer has nothing left to do");
        }
        // A retiring broker that is empty can get replicas again, which changes no config.
        let interval = Duration::from_millis(config(&cluster).interval_ms.unsigned_abs());
        let _ = timeout(interval, cluster.changed()).await;
    }
}

fn write_series(page: &mut Page, status: &Status) {
    let mut states = page.gauge("ottla_balancer_state", "1 for the state that the balancer is in.");
    for state in State::ALL {
        states.sample(&Labels::of("state", state.name()), state == status.state);
    }
    page.gauge("ottla_balancer_moves", "The balancer's moves in progress.").value(status.moves.len());
    page.gauge(
        "ottla_balancer_bytes_left",
        "The bytes that its moves in progress and its planned moves must copy.",
    )
    .value(status.bytes_left);
    let mut goals = page.gauge("ottla_balancer_goal_violations", "What is out of the bounds of each goal.");
    for goal in Goal::ALL {
        goals.sample(&Labels::of("goal", goal.name()), status.violations.get(&goal).copied().unwrap_or(0));
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
