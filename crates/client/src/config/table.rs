//! The config table: every config of the producer, consumer and admin client, with its type, default and valid values.
//! Names and defaults follow Apache Kafka's Java clients 4.4. TLS and SASL can be configured by librdkafka's names too.
//!
//! The values that a user sets are stored in [`ClientConfig`](super::ClientConfig).

/// The type of a config and its valid values.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    /// `true` or `false`, in any case.
    Bool,
    /// An integer in the inclusive range `(min, max)`.
    Int(i64, i64),
    /// An integer that is a special value or in an inclusive range: `(special, min, max)`.
    IntOr(i64, i64, i64),
    /// Any string.
    Text,
    /// A string that must not be empty if it is set.
    Name,
    /// One of these strings, case-sensitive.
    OneOf(&'static [&'static str]),
    /// One of these strings, in any case.
    AnyCase(&'static [&'static str]),
    /// A comma-separated list of strings.
    List,
}

/// The definition of one config.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// The config name.
    pub name: &'static str,
    /// The type and the valid values.
    pub kind: Kind,
    /// The default value as a string. Empty if there is no default.
    pub default: &'static str,
    /// A short description.
    pub doc: &'static str,
}

const INT: i64 = i32::MAX as i64;
const LONG: i64 = i64::MAX;

const fn row(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> Setting {
    Setting { name, kind, default, doc }
}

use Kind::{AnyCase, Bool, Int, IntOr, List, Name, OneOf, Text};

/// All configs: [`COMMON`], [`PRODUCER`] and [`CONSUMER`].
pub const SETTINGS: [&[Setting]; 3] = [COMMON, PRODUCER, CONSUMER];

/// The configs of all clients. The admin client has only these.
#[rustfmt::skip]
pub const COMMON: &[Setting] = &[
    row("bootstrap.servers", List, "", "host:port of the brokers from which the rest of the cluster is discovered"),
    row("bootstrap.controllers", List, "", "host:port of controllers, for an Admin that bypasses the brokers (KIP-919)"),
    row("client.dns.lookup", OneOf(&["use_all_dns_ips", "resolve_canonical_bootstrap_servers_only"]), "use_all_dns_ips", "with either value all addresses of a host name are tried; canonical names are not resolved"),
    row("client.id", Text, "", "the name that identifies this client in broker logs, metrics and quotas"),
    row("client.rack", Text, "", "the rack of this client; a consumer can fetch from a replica in the same rack"),
    row("connections.max.idle.ms", Int(-1, LONG), "540000", "idle time after which a connection is closed; -1: never"),
    row("default.api.timeout.ms", Int(0, INT), "60000", "the timeout of calls that have no timeout parameter"),
    row("metadata.max.age.ms", Int(0, LONG), "300000", "age at which metadata is refreshed"),
    row("metadata.recovery.strategy", AnyCase(&["none", "rebootstrap"]), "rebootstrap", "whether to return to the bootstrap servers when no known broker is reachable (KIP-899)"),
    row("metadata.recovery.rebootstrap.trigger.ms", Int(0, LONG), "300000", "time without a metadata update after which the client returns to the bootstrap servers (KIP-1102)"),
    row("receive.buffer.bytes", Int(-1, INT), "-1", "SO_RCVBUF of each connection; -1: the operating system sizes it automatically"),
    row("send.buffer.bytes", Int(-1, INT), "-1", "SO_SNDBUF of each connection; -1: the operating system sizes it automatically"),
    row("reconnect.backoff.ms", Int(0, LONG), "50", "initial delay before reconnecting; it doubles after each failure"),
    row("reconnect.backoff.max.ms", Int(0, LONG), "1000", "maximum delay before reconnecting"),
    row("request.timeout.ms", Int(0, INT), "30000", "how long to wait for the response to one request"),
    row("retries", Int(0, INT), "2147483647", "how often the producer resends a batch; prefer delivery.timeout.ms as the limit"),
    row("retry.backoff.ms", Int(0, LONG), "100", "initial delay before retrying a request; it doubles after each failure"),
    row("retry.backoff.max.ms", Int(0, LONG), "1000", "maximum delay before retrying a request"),
    row("security.protocol", AnyCase(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), "PLAINTEXT", "whether connections use TLS and SASL"),
    row("socket.connection.setup.timeout.ms", Int(0, LONG), "10000", "initial timeout for establishing a connection; it doubles after each failure"),
    row("socket.connection.setup.timeout.max.ms", Int(0, LONG), "30000", "maximum timeout for establishing a connection"),
    row("enable.metrics.push", OneOf(&["false"]), "false", "this client does not push metrics"),

    // TLS and SASL. Their values are checked further when a client that uses them is created.
    row("security.providers", Text, "", "Java providers cannot be loaded; must be unset"),
    row("ssl.truststore.location", Text, "", "the file with the trusted certificates; without a trust store, those of the operating system"),
    row("ssl.truststore.password", Text, "", "the password of that file"),
    row("ssl.truststore.type", Text, "JKS", "JKS, PKCS12 or PEM"),
    row("ssl.truststore.certificates", Text, "", "the trusted certificates as PEM text"),
    row("ssl.keystore.location", Text, "", "the file with the client's key and certificate chain, for mutual TLS"),
    row("ssl.keystore.password", Text, "", "the password of that file"),
    row("ssl.keystore.type", Text, "JKS", "JKS, PKCS12 or PEM"),
    row("ssl.keystore.key", Text, "", "the client's private key as PEM text"),
    row("ssl.keystore.certificate.chain", Text, "", "the client's certificate chain as PEM text"),
    row("ssl.key.password", Text, "", "the password of the private key"),
    row("ssl.endpoint.identification.algorithm", Text, "https", "https: the broker's certificate must name its host; empty or none: no such check"),
    row("ssl.protocol", Text, "TLSv1.3", "the highest TLS version"),
    row("ssl.enabled.protocols", List, "TLSv1.2,TLSv1.3", "the allowed TLS versions"),
    row("ssl.cipher.suites", List, "", "the allowed cipher suites; empty: all that are supported"),
    row("ssl.engine.factory.class", Text, "", "only Apache Kafka's own classes are accepted"),
    row("ssl.provider", Text, "", "only Java's own provider is accepted"),
    row("ssl.keymanager.algorithm", Text, "SunX509", "only Java's own algorithms are accepted"),
    row("ssl.trustmanager.algorithm", Text, "PKIX", "only Java's own algorithms are accepted"),
    row("ssl.secure.random.implementation", Text, "", "has no effect here"),
    row("sasl.mechanism", Text, "GSSAPI", "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER, AWS_MSK_IAM, or GSSAPI with the cargo feature gssapi"),
    row("sasl.jaas.config", Text, "", "the login module with its options; without it, sasl.username or the JAAS file of KAFKA_OPTS"),
    row("sasl.client.callback.handler.class", Text, "", "only the classes of Apache Kafka and of Amazon MSK's IAM login are accepted"),
    row("sasl.login.callback.handler.class", Text, "", "only the classes of Apache Kafka, of Strimzi's OAuth and of Amazon MSK's IAM login are accepted"),
    row("sasl.login.class", Text, "", "only Apache Kafka's own classes are accepted"),
    row("sasl.login.connect.timeout.ms", Text, "", "the timeout for connecting to the token endpoint"),
    row("sasl.login.read.timeout.ms", Text, "", "the timeout for the token endpoint's response"),
    row("sasl.login.retry.backoff.ms", Int(0, LONG), "100", "initial delay before a request to the token endpoint is retried"),
    row("sasl.login.retry.backoff.max.ms", Int(0, LONG), "10000", "maximum delay before a request to the token endpoint is retried"),
    row("sasl.login.refresh.window.factor", Text, "0.8", "the part of a token's lifetime after which it is refreshed"),
    row("sasl.login.refresh.window.jitter", Text, "0.05", "the largest random addition to that part"),
    row("sasl.login.refresh.min.period.seconds", Int(0, 900), "60", "the least time before a token is refreshed"),
    row("sasl.login.refresh.buffer.seconds", Int(0, 3600), "300", "the least time between the refresh of a token and its expiry"),
    row("sasl.kerberos.service.name", Text, "", "the first part of the brokers' Kerberos principal"),
    row("sasl.kerberos.kinit.cmd", Text, "/usr/bin/kinit", "has no effect here"),
    row("sasl.kerberos.min.time.before.relogin", Int(0, LONG), "60000", "has no effect here"),
    row("sasl.kerberos.ticket.renew.jitter", Text, "0.05", "has no effect here"),
    row("sasl.kerberos.ticket.renew.window.factor", Text, "0.8", "has no effect here"),
    row("sasl.oauthbearer.token.endpoint.url", Text, "", "the URL from which tokens are requested, or the file: URL of a token"),
    row("sasl.oauthbearer.client.credentials.client.id", Text, "", "the client id for the token endpoint"),
    row("sasl.oauthbearer.client.credentials.client.secret", Text, "", "the client secret for the token endpoint"),
    row("sasl.oauthbearer.scope", Text, "", "the scope to request from the token endpoint"),
    row("sasl.oauthbearer.header.urlencode", Bool, "false", "whether the client id and secret are URL-encoded in the Authorization header"),
    row("sasl.oauthbearer.scope.claim.name", Text, "scope", "the claim that holds a token's scope"),
    row("sasl.oauthbearer.sub.claim.name", Text, "sub", "the claim that holds a token's subject"),
    row("sasl.oauthbearer.jwt.retriever.class", Text, "org.apache.kafka.common.security.oauthbearer.DefaultJwtRetriever", "only Apache Kafka's own classes are accepted"),
    row("sasl.oauthbearer.jwt.validator.class", Text, "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator", "only Apache Kafka's own classes are accepted"),
    row("sasl.oauthbearer.assertion.file", Text, "", "the file with a signed assertion for the token endpoint"),
    row("sasl.oauthbearer.assertion.algorithm", AnyCase(&["ES256", "RS256"]), "RS256", "signing assertions is not implemented"),
    row("sasl.oauthbearer.assertion.claim.aud", Text, "", "signing assertions is not implemented"),
    row("sasl.oauthbearer.assertion.claim.exp.seconds", Int(0, 86_400), "300", "signing assertions is not implemented"),
    row("sasl.oauthbearer.assertion.claim.iss", Text, "", "signing assertions is not implemented"),
    row("sasl.oauthbearer.assertion.claim.jti.include", Bool, "false", "signing assertions is not implemented"),
    row("sasl.oauthbearer.assertion.claim.nbf.seconds", Int(0, 3600), "60", "signing assertions is not implemented"),
    row("sasl.oauthbearer.assertion.claim.sub", Text, "", "signing assertions is not implemented"),
    row("sasl.oauthbearer.assertion.private.key.file", Text, "", "signing assertions is not implemented; must be unset"),
    row("sasl.oauthbearer.assertion.private.key.passphrase", Text, "", "signing assertions is not implemented"),
    row("sasl.oauthbearer.assertion.template.file", Text, "", "signing assertions is not implemented"),
    row("sasl.oauthbearer.allow.unverified.audience", Bool, "false", "for brokers; has no effect here"),
    row("sasl.oauthbearer.allow.unverified.issuer", Bool, "false", "for brokers; has no effect here"),
    row("sasl.oauthbearer.clock.skew.seconds", Int(0, INT), "30", "for brokers; has no effect here"),
    row("sasl.oauthbearer.expected.audience", List, "", "for brokers; has no effect here"),
    row("sasl.oauthbearer.expected.issuer", Text, "", "for brokers; has no effect here"),
    row("sasl.oauthbearer.jwks.endpoint.refresh.ms", Int(0, LONG), "3600000", "for brokers; has no effect here"),
    row("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", Int(0, LONG), "10000", "for brokers; has no effect here"),
    row("sasl.oauthbearer.jwks.endpoint.retry.backoff.ms", Int(0, LONG), "100", "for brokers; has no effect here"),
    row("sasl.oauthbearer.jwks.endpoint.url", Text, "", "for brokers; has no effect here"),

    // Amazon MSK's IAM login.
    row("sasl.aws.region", Text, "", "the cluster's region; unset: the one in the first bootstrap host's name, or else AWS_REGION"),
    row("sasl.aws.access.key.id", Text, "", "the id of the AWS access key; unset: the identity of the process"),
    row("sasl.aws.secret.access.key", Text, "", "the secret of that key"),
    row("sasl.aws.session.token", Text, "", "the session token of a temporary key"),

    // TLS and SASL by librdkafka's names.
    row("ssl.ca.location", Text, "", "a PEM file with the trusted certificates"),
    row("ssl.ca.pem", Text, "", "the trusted certificates as PEM text"),
    row("ssl.certificate.location", Text, "", "a PEM file with the client's certificate chain"),
    row("ssl.certificate.pem", Text, "", "the client's certificate chain as PEM text"),
    row("ssl.key.location", Text, "", "a PEM file with the client's private key"),
    row("ssl.key.pem", Text, "", "the client's private key as PEM text"),
    row("ssl.crl.location", Text, "", "a PEM or DER file with the revocation list of each CA in a broker's chain"),
    row("enable.ssl.certificate.verification", Bool, "true", "whether the broker's certificate is verified at all"),
    row("sasl.mechanisms", Text, "", "the same as sasl.mechanism"),
    row("sasl.username", Text, "", "the user for PLAIN and SCRAM"),
    row("sasl.password", Text, "", "the password for PLAIN and SCRAM"),
    row("sasl.kerberos.keytab", Text, "", "the keytab for GSSAPI"),
    row("sasl.kerberos.principal", Text, "", "the client's Kerberos principal"),
    row("sasl.oauthbearer.method", AnyCase(&["default", "oidc"]), "default", "oidc: tokens come from the token endpoint"),
    row("sasl.oauthbearer.client.id", Text, "", "the client id for the token endpoint"),
    row("sasl.oauthbearer.client.secret", Text, "", "the client secret for the token endpoint"),
    row("sasl.oauthbearer.extensions", List, "", "SASL extensions as name=value"),
    row("sasl.oauthbearer.config", Text, "", "the claims of an unsecured token, such as principal=alice"),
    row("enable.sasl.oauthbearer.unsecure.jwt", Bool, "false", "whether to create unsecured tokens from sasl.oauthbearer.config"),
    row("https.ca.location", Text, "", "a PEM file with the trusted certificates for the token endpoint"),
    row("https.ca.pem", Text, "", "those certificates as PEM text"),

    // The schema registry, by Confluent's names. The `ottla` commands and the console use them; this client does not.
    row("schema.registry.url", List, "", "the URLs of a schema registry, which are tried in turn; each may contain user:password@"),
    row("basic.auth.credentials.source", Text, "", "where the registry's user and password come from: URL, USER_INFO or SASL_INHERIT; unset: the first two"),
    row("basic.auth.user.info", Text, "", "user:password for the registry"),
    row("bearer.auth.credentials.source", Text, "", "STATIC_TOKEN, if it is set"),
    row("bearer.auth.token", Text, "", "the bearer token for the registry"),
    row("schema.registry.basic.auth.credentials.source", Text, "", "the same as basic.auth.credentials.source"),
    row("schema.registry.basic.auth.user.info", Text, "", "the same as basic.auth.user.info"),
    row("schema.registry.bearer.auth.credentials.source", Text, "", "the same as bearer.auth.credentials.source"),
    row("schema.registry.bearer.auth.token", Text, "", "the same as bearer.auth.token"),
    row("schema.registry.ssl.truststore.location", Text, "", "the file with the certificates that are trusted for the registry; without a trust store, the client's"),
    row("schema.registry.ssl.truststore.password", Text, "", "the password of that file"),
    row("schema.registry.ssl.truststore.type", Text, "JKS", "JKS, PKCS12 or PEM"),
    row("schema.registry.ssl.truststore.certificates", Text, "", "those certificates as PEM text"),
    row("schema.registry.ssl.ca.location", Text, "", "a PEM file with those certificates"),
    row("schema.registry.ssl.keystore.location", Text, "", "the file with the key and certificate chain for a registry that requires mutual TLS"),
    row("schema.registry.ssl.keystore.password", Text, "", "the password of that file"),
    row("schema.registry.ssl.keystore.type", Text, "JKS", "JKS, PKCS12 or PEM"),
    row("schema.registry.ssl.keystore.key", Text, "", "that key as PEM text"),
    row("schema.registry.ssl.keystore.certificate.chain", Text, "", "that certificate chain as PEM text"),
    row("schema.registry.ssl.certificate.location", Text, "", "a PEM file with that certificate chain"),
    row("schema.registry.ssl.key.location", Text, "", "a PEM file with that key"),
    row("schema.registry.ssl.key.password", Text, "", "the password of that key"),
    row("schema.registry.ssl.endpoint.identification.algorithm", Text, "https", "https: the registry's certificate must name its host; empty or none: no such check"),
];

/// The configs of a producer, in addition to [`COMMON`].
#[rustfmt::skip]
pub const PRODUCER: &[Setting] = &[
    row("acks", OneOf(&["all", "-1", "0", "1"]), "all", "required acknowledgements; all or -1: all in-sync replicas, 1: the leader, 0: none"),
    row("batch.size", Int(0, INT), "16384", "target size of a batch in bytes, after compression"),
    row("buffer.memory", Int(0, LONG), "33554432", "limit in bytes for all buffered and in-flight records"),
    row("compression.type", OneOf(&["none", "gzip", "snappy", "lz4", "zstd"]), "none", "the compression codec"),
    row("compression.gzip.level", IntOr(-1, 1, 9), "-1", "the gzip level; -1: zlib's default"),
    row("compression.lz4.level", Int(1, 17), "9", "the lz4 level; 9 selects the fast compressor, all others the high-compression one"),
    row("compression.zstd.level", Int(-131_072, 22), "3", "the zstd level"),
    row("delivery.timeout.ms", Int(0, INT), "120000", "how long the producer tries to deliver a record, including retries"),
    row("enable.idempotence", Bool, "true", "whether to prevent retries from duplicating or reordering records"),
    row("linger.ms", Int(0, LONG), "5", "how long a batch that is not full waits for more records"),
    row("max.block.ms", Int(0, LONG), "60000", "how long send waits for buffer space or metadata, and a transaction call for its result"),
    row("max.in.flight.requests.per.connection", Int(1, INT), "5", "maximum number of in-flight produce requests per broker; at most 5 with idempotence"),
    row("max.request.size", Int(0, INT), "1048576", "maximum size of a request, and therefore of a record, in bytes"),
    row("metadata.max.idle.ms", Int(5000, LONG), "300000", "time without a send after which a topic's metadata is dropped"),
    row("partitioner", OneOf(&["default", "round-robin", "uniform-sticky", "murmur2-random", "consistent-crc32"]), "default", "the built-in partitioner to use"),
    row("partitioner.adaptive.partitioning.enable", Bool, "true", "whether slow partitions receive fewer records without a key"),
    row("partitioner.availability.timeout.ms", Int(0, LONG), "0", "time without a response after which a broker receives no more records without a key; 0: disabled"),
    row("partitioner.ignore.keys", Bool, "false", "whether the default partitioner ignores record keys"),
    row("transaction.timeout.ms", Int(1, INT), "60000", "time after which the coordinator aborts an open transaction; at most the broker's transaction.max.timeout.ms"),
    row("transactional.id", Name, "", "the id under which the producer runs transactions; a new producer fences earlier ones with the same id"),
];

/// The configs of a consumer, in addition to [`COMMON`].
#[rustfmt::skip]
pub const CONSUMER: &[Setting] = &[
    row("allow.auto.create.topics", Bool, "true", "whether subscribing to or assigning a missing topic may create it"),
    row("auto.commit.interval.ms", Int(0, INT), "5000", "the interval between automatic commits"),
    row("auto.offset.reset", Text, "latest", "where to start without a valid offset: earliest, latest, none, or by_duration:PnDTnHnMn.nS"),
    row("check.crcs", Bool, "true", "whether to verify the checksums of fetched batches"),
    row("enable.auto.commit", Bool, "true", "whether to commit positions automatically"),
    row("exclude.internal.topics", Bool, "true", "whether pattern subscriptions skip internal topics"),
    row("fetch.include.delayed", Bool, "false", "whether to also read the records of a delayed or scheduled topic that are not due"),
    row("fetch.max.bytes", Int(0, INT), "52428800", "maximum size of a fetch response in bytes"),
    row("fetch.max.wait.ms", Int(0, INT), "500", "how long a broker waits for fetch.min.bytes to become available"),
    row("fetch.min.bytes", Int(0, INT), "1", "minimum number of bytes that a broker waits for before it responds to a fetch"),
    row("group.id", Text, "", "the consumer group"),
    row("group.instance.id", Name, "", "the instance id of a static group member"),
    row("group.protocol", AnyCase(&["classic", "consumer"]), "classic", "the group protocol; with consumer (KIP-848), the coordinator assigns the partitions"),
    row("group.remote.assignor", Text, "", "the coordinator's assignor with group.protocol=consumer, such as uniform or range; unset: the broker's default"),
    row("heartbeat.interval.ms", Int(0, INT), "3000", "the interval between heartbeats to the group coordinator"),
    row("isolation.level", OneOf(&["read_uncommitted", "read_committed"]), "read_uncommitted", "whether records of open and aborted transactions are returned"),
    row("max.partition.fetch.bytes", Int(0, INT), "1048576", "maximum number of bytes per partition in a fetch response"),
    row("max.poll.interval.ms", Int(1, INT), "300000", "time without a poll after which the consumer leaves its group"),
    row("max.poll.records", Int(1, INT), "500", "maximum number of records that one poll returns"),
    row("partition.assignment.strategy", List, "range,cooperative-sticky", "assignors in order of preference: range, roundrobin, sticky, cooperative-sticky"),
    row("session.timeout.ms", Int(0, INT), "45000", "time without a heartbeat after which the coordinator removes the member"),
    row("share.acknowledgement.mode", AnyCase(&["implicit", "explicit"]), "implicit", "implicit: a share consumer's next poll or commit accepts its records; explicit: the application acknowledges each"),
    row("share.acquire.mode", AnyCase(&["BATCH_OPTIMIZED", "RECORD_LIMIT"]), "BATCH_OPTIMIZED", "whether a share consumer acquires complete batches, or at most max.poll.records records"),
];

/// The consumer configs that only one group protocol has: the name, that protocol, and why the other one rejects it.
#[rustfmt::skip]
pub(crate) const OF_ONE_PROTOCOL: &[(&str, &str, &str)] = &[
    ("group.remote.assignor", "consumer", "it needs group.protocol=consumer; the classic protocol uses partition.assignment.strategy"),
    ("heartbeat.interval.ms", "classic", "with group.protocol=consumer, the group config consumer.heartbeat.interval.ms applies"),
    ("partition.assignment.strategy", "classic", "with group.protocol=consumer, use group.remote.assignor"),
    ("session.timeout.ms", "classic", "with group.protocol=consumer, the group config consumer.session.timeout.ms applies"),
];

/// The consumer configs that a share consumer rejects, each with the reason.
#[rustfmt::skip]
pub(crate) const NOT_FOR_SHARE_GROUPS: &[(&str, &str)] = &[
    ("auto.offset.reset", "in a share group, the group config share.auto.offset.reset applies"),
    ("enable.auto.commit", "a share consumer has no offsets to commit; use share.acknowledgement.mode"),
    ("fetch.include.delayed", "a share group gets each record when it is due"),
    ("group.instance.id", "share groups have no static members"),
    ("group.protocol", "share groups have only one protocol"),
    ("group.remote.assignor", "the members of a share group cannot choose an assignor"),
    ("heartbeat.interval.ms", "in a share group, the group config share.heartbeat.interval.ms applies"),
    ("isolation.level", "in a share group, the group config share.isolation.level applies"),
    ("partition.assignment.strategy", "the members of a share group cannot choose an assignor"),
    ("session.timeout.ms", "in a share group, the group config share.session.timeout.ms applies"),
];

/// Returns the definition of a config, or `None` if the name is unknown or unsupported.
pub fn setting(name: &str) -> Option<&'static Setting> {
    SETTINGS.into_iter().flatten().find(|setting| setting.name == name)
}

/// Returns whether the value of a config must be kept out of logs and messages.
pub fn is_secret(name: &str) -> bool {
    const TLS: &[&str] = &[
        "ssl.key.password",
        "ssl.key.pem",
        "ssl.keystore.certificate.chain",
        "ssl.keystore.key",
        "ssl.keystore.password",
        "ssl.truststore.certificates",
        "ssl.truststore.password",
    ];
    const REGISTRY: &[&str] = &["url", "basic.auth.user.info", "bearer.auth.token"];
    let bare = name.strip_prefix("schema.registry.").unwrap_or(name);
    TLS.contains(&bare)
        || (is_for_registry(name) && REGISTRY.contains(&bare))
        || ottla_login::SECRET_CONFIGS.contains(&name)
}

/// Returns whether a config is for the schema registry, and so has no effect on the connections to brokers.
pub fn is_for_registry(name: &str) -> bool {
    ["schema.registry.", "basic.auth.", "bearer.auth."].iter().any(|prefix| name.starts_with(prefix))
}

/// The configs of Apache Kafka's clients that this client rejects because they would have no effect, each with the
/// reason. A name that ends with a dot is a prefix. A properties file may contain most of them; see
/// [`ClientConfig::load`](super::ClientConfig::load).
#[rustfmt::skip]
pub const REFUSED: &[(&str, &str)] = &[
    ("bootstrap.resolve.timeout.ms", "host names are resolved when connecting; use socket.connection.setup.timeout.ms"),
    ("buffer.memory.allocation.strategy", "buffers are allocated as batches need them"),
    ("config.providers", "providers apply only to properties files"),
    ("interceptor.classes", "Java classes cannot be loaded; use RebalanceListener or Producer::send_with"),
    ("internal.throw.on.fetch.stable.offset.unsupported", "it is internal to Kafka Streams"),
    ("key.deserializer", "keys and values are bytes; deserialize them in the application"),
    ("key.serializer", "keys and values are bytes; serialize them in the application"),
    ("metadata.cluster.check.enable", "the cluster id is not checked"),
    ("metric.reporters", "Java classes cannot be loaded"),
    ("metrics.", "this client does not collect metrics"),
    ("partitioner.class", "Java classes cannot be loaded; use the partitioner config or Producer::with_partitioner"),
    ("partitioner.rack.aware", "rack-aware partitioning is not implemented"),
    ("transaction.two.phase.commit.enable", "two-phase commit (KIP-939) is not implemented"),
    ("value.deserializer", "keys and values are bytes; deserialize them in the application"),
    ("value.serializer", "keys and values are bytes; serialize them in the application"),
];

/// Returns why a config of Apache Kafka's clients is not supported, or `None` if it is not in [`REFUSED`].
pub fn refusal(name: &str) -> Option<&'static str> {
    let matches = |row: &str| row == name || row.ends_with('.') && name.starts_with(row);
    REFUSED.iter().find(|(row, _)| matches(row)).map(|(_, reason)| *reason)
}
