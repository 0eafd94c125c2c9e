//! The web console: pages that are rendered on the server, for Ottla and Apache Kafka alike.
