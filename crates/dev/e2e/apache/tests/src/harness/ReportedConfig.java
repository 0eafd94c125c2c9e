package harness;

import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.ConfigEntry.ConfigSource;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.auth.SecurityProtocol;
import org.apache.kafka.storage.internals.log.LogConfig;

/**
 * A broker's config object, with the dynamic configs that the broker itself reports in {@code DescribeConfigs}.
 *
 * <p>The metadata log only decides when to send that request, so a test that changes no broker config sees no
 * additional connection. If the request fails, the object keeps its values, and a test that waits for a change fails.
 */
final class ReportedConfig {
    private static final Duration REQUEST_TIMEOUT = Duration.ofSeconds(3);
    /** The broker may not have applied a change at the first request. */
    private static final int REQUESTS_PER_CHANGE = 3;
    private static final Set<ConfigSource> DYNAMIC_SOURCES =
        Set.of(ConfigSource.DYNAMIC_BROKER_CONFIG, ConfigSource.DYNAMIC_DEFAULT_BROKER_CONFIG);
    /** The harness has no SASL credentials of its own. */
    private static final Set<SecurityProtocol> USABLE_PROTOCOLS =
        Set.of(SecurityProtocol.PLAINTEXT, SecurityProtocol.SSL);

    private final Node node;
    private final Map<String, Object> staticConfigs;
    private final KafkaConfig config;
    /** The dynamic configs in the metadata log at the last call, or null before the node has started. */
    private Map<String, String> lastLogged;
    private int remainingRequests;

    ReportedConfig(Node node, Map<String, Object> staticConfigs) {
        this.node = node;
        this.staticConfigs = staticConfigs;
        this.config = new KafkaConfig(staticConfigs, false);
    }

    /** Starts to follow changes, once the node has started. */
    synchronized void watch() {
        if (lastLogged == null) {
            lastLogged = logged();
        }
    }

    synchronized KafkaConfig current() {
        if (lastLogged == null || !node.runs(Role.BROKER)) {
            return config;
        }
        Map<String, String> logged = logged();
        if (!logged.equals(lastLogged)) {
            lastLogged = logged;
            boolean canConnect = USABLE_PROTOCOLS.contains(node.staticConfig().interBrokerSecurityProtocol());
            remainingRequests = canConnect ? REQUESTS_PER_CHANGE : 0;
        }
        if (remainingRequests > 0) {
            remainingRequests--;
            update();
        }
        return config;
    }

    /** Returns the configs in effect for a topic or a group, as the cluster reports them now. */
    Map<String, String> describe(ConfigResource.Type type, String name) throws InterruptedException {
        return values(entries(type, name));
    }

    /** Returns a topic's configs in effect, and which of them are its own. */
    LogConfig describeLog(String topic) throws InterruptedException {
        Collection<ConfigEntry> entries = entries(ConfigResource.Type.TOPIC, topic);
        Set<String> own = entries.stream()
            .filter(entry -> entry.source() == ConfigSource.DYNAMIC_TOPIC_CONFIG)
            .map(ConfigEntry::name)
            .collect(Collectors.toSet());
        return new LogConfig(values(entries), own);
    }

    private static Map<String, String> values(Collection<ConfigEntry> entries) {
        return entries.stream()
            .filter(entry -> entry.value() != null)
            .collect(Collectors.toMap(ConfigEntry::name, ConfigEntry::value));
    }

    private Collection<ConfigEntry> entries(ConfigResource.Type type, String name) throws InterruptedException {
        if (!USABLE_PROTOCOLS.contains(node.staticConfig().interBrokerSecurityProtocol())) {
            throw Unsupported.raise("calls KafkaBroker.config for a " + type + ", and has no credentials");
        }
        ConfigResource resource = new ConfigResource(type, name);
        try (Admin admin = Admin.create(clientConfigs())) {
            return admin.describeConfigs(List.of(resource)).all().get().get(resource).entries();
        } catch (ExecutionException e) {
            throw new IllegalStateException("cannot describe the configs of " + resource, e);
        }
    }

    private Map<String, String> logged() {
        Map<String, String> configs = new HashMap<>();
        for (String name : List.of("", Integer.toString(node.id()))) {
            configs.putAll(node.view().lastImage().configs().configMapForResource(brokerResource(name)));
        }
        return configs;
    }

    private void update() {
        try {
            Map<String, String> reported = describeDynamicConfigs();
            Map<String, Object> configs = new HashMap<>(staticConfigs);
            configs.putAll(reported);
            config.updateCurrentConfig(new KafkaConfig(configs, false));
            if (reported.equals(lastLogged)) {
                remainingRequests = 0;
            }
        } catch (ExecutionException | KafkaException | IllegalArgumentException e) {
            remainingRequests = 0;
            System.err.println("cannot read the dynamic configs of broker " + node.id() + ": " + e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** Returns the broker's dynamic configs, except the sensitive ones, whose values it does not reveal. */
    private Map<String, String> describeDynamicConfigs() throws ExecutionException, InterruptedException {
        ConfigResource broker = brokerResource(Integer.toString(node.id()));
        Map<String, String> configs = new HashMap<>();
        try (Admin admin = Admin.create(clientConfigs())) {
            for (ConfigEntry entry : admin.describeConfigs(List.of(broker)).all().get().get(broker).entries()) {
                if (DYNAMIC_SOURCES.contains(entry.source()) && entry.value() != null) {
                    configs.put(entry.name(), entry.value());
                }
            }
        }
        return configs;
    }

    /** Returns the configs for a connection to the inter-broker listener, with the broker's own TLS stores. */
    private Map<String, Object> clientConfigs() {
        KafkaConfig broker = node.staticConfig();
        ListenerName listener = broker.interBrokerListenerName();
        Map<String, Object> configs = new HashMap<>(broker.valuesWithPrefixOverride(listener.configPrefix()));
        configs.entrySet().removeIf(entry -> !entry.getKey().startsWith("ssl.") || entry.getValue() == null);
        configs.put(AdminClientConfig.BOOTSTRAP_SERVERS_CONFIG, "localhost:" + node.port(listener.value()));
        configs.put(AdminClientConfig.SECURITY_PROTOCOL_CONFIG, broker.interBrokerSecurityProtocol().name);
        configs.put(AdminClientConfig.REQUEST_TIMEOUT_MS_CONFIG, (int) REQUEST_TIMEOUT.toMillis());
        configs.put(AdminClientConfig.DEFAULT_API_TIMEOUT_MS_CONFIG, (int) REQUEST_TIMEOUT.toMillis());
        return configs;
    }

    private static ConfigResource brokerResource(String name) {
        return new ConfigResource(ConfigResource.Type.BROKER, name);
    }
}
