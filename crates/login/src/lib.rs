//! SASL settings from Kafka's `sasl.*` configs, and the I/O that the mechanisms need.
