//! Strimzi's scripts and `ottla kubernetes`, against a fake API server. The full tier uses a real one.

mod api_server;
mod strimzi;
mod upgrade;
