//! The schema registry and the HTTP proxy: Confluent's HTTP APIs, served through the client.
