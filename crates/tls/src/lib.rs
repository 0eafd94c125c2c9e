//! TLS settings from Kafka's `ssl.*` configs.
