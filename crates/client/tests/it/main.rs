//! The client against nodes in this process, and against what is no Kafka broker.

mod admin;
mod admin_security;
mod bad_input;
mod consumer;
mod examples;
mod foundation;
mod leaving;
mod modern_groups;
mod old_brokers;
mod private_apis;
mod producer;
mod proxy;
mod secured;
mod throttling;
mod transactions;

use ottla_client::ClientConfig;
use ottla_client::blocking::block_on;
use ottla_testing::TestBroker;

/// A broker with these settings, a line for each.
fn start(settings: &str) -> TestBroker {
    let settings = settings.lines().filter_map(|line| line.split_once('='));
    block_on(
        settings.fold(TestBroker::builder(), |builder, (name, value)| builder.property(name, value)).start(),
    )
}

trait Bootstrap {
    /// What a client of this broker needs.
    fn config(&self) -> ClientConfig;
}

impl Bootstrap for TestBroker {
    fn config(&self) -> ClientConfig {
        ClientConfig::new(&self.bootstrap_servers())
    }
}
