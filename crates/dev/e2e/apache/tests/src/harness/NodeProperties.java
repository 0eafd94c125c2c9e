package harness;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.types.Password;

/** The conversion of a test's configs into the properties file of a process. */
final class NodeProperties {
    private static final Pattern TIER_PLUGIN_CONFIG =
        Pattern.compile("remote\\.log\\.(storage|metadata)\\.manager\\.(class\\.name|impl\\.prefix)|rsm\\.config\\..*");
    private static final String VOTERS = "controller.quorum.voters";
    private static final String ADVERTISED_LISTENERS = "advertised.listeners";

    private NodeProperties() {}

    /** Returns the properties for a launch with these roles, and assigns the node's ports. */
    static Properties of(Node node, Set<Role> roles, Path testDirectory) throws IOException {
        KafkaConfig config = node.staticConfig();
        Properties properties = new Properties();
        config.originals().forEach((key, value) -> {
            if (value != null) {
                properties.put(key, text(value));
            }
        });
        properties.put("process.roles", roles.stream().map(Role::configValue).collect(Collectors.joining(",")));
        if (!properties.containsKey("log.dir")) {
            properties.putIfAbsent("log.dirs", config.metadataLogDir());
        }
        replaceTierPlugins(properties, testDirectory);
        enableShareStateTopic(properties);
        assignPorts(node, roles, properties);
        resolveVoter(node, roles, properties);
        return properties;
    }

    /** Gives Ottla a tier in a directory, in place of the test's plug-ins for remote storage. */
    private static void replaceTierPlugins(Properties properties, Path testDirectory) throws IOException {
        if (Settings.OTTLA.isPresent() && "true".equals(properties.getProperty("remote.log.storage.system.enable"))) {
            properties.keySet().removeIf(key -> TIER_PLUGIN_CONFIG.matcher(key.toString()).matches());
            properties.put("remote.storage.url", "file://" + Files.createDirectories(testDirectory.resolve("tier")));
        }
    }

    /** Share groups always have their state topic here, so it must fit a cluster whose test has turned it off. */
    private static void enableShareStateTopic(Properties properties) {
        if (properties.remove("group.share.persister.class.name", "")) {
            for (String suffix : List.of("replication.factor", "min.isr", "num.partitions")) {
                properties.putIfAbsent("share.coordinator.state.topic." + suffix, "1");
            }
        }
    }

    /** Replaces port 0, because the test cannot ask a process which port it has bound. */
    private static void assignPorts(Node node, Set<Role> roles, Properties properties) throws IOException {
        KafkaConfig config = node.staticConfig();
        List<Listener> listeners = new ArrayList<>();
        for (String entry : config.getList("listeners")) {
            Listener listener = Listener.parse(entry);
            if (roles.contains(Role.BROKER) || config.controllerListenerNames().contains(listener.name())) {
                listeners.add(listener.withPort(node.assignPort(listener.name(), listener.port())));
            }
        }
        properties.put("listeners", Listener.join(listeners));
        if (properties.containsKey(ADVERTISED_LISTENERS)) {
            List<Listener> advertised = Listener.parseAll(properties.getProperty(ADVERTISED_LISTENERS)).stream()
                .map(listener -> listener.port() == 0 ? listener.withPort(node.port(listener.name())) : listener)
                .toList();
            properties.put(ADVERTISED_LISTENERS, Listener.join(advertised));
        }
    }

    /** The Scala framework configures its only voter with port 0, and passes the real port through a future. */
    private static void resolveVoter(Node node, Set<Role> roles, Properties properties) {
        if (!properties.getProperty(VOTERS, "").endsWith(":0")) {
            return;
        }
        Map<Integer, InetSocketAddress> voters = roles.contains(Role.CONTROLLER)
            ? Map.of(node.id(), new InetSocketAddress(node.controllerPort()))
            : node.shared().controllerQuorumVotersFuture().join();
        String resolved = voters.entrySet().stream()
            .map(voter -> voter.getKey() + "@localhost:" + voter.getValue().getPort())
            .collect(Collectors.joining(","));
        properties.put(VOTERS, resolved);
    }

    private static String text(Object value) {
        if (value instanceof Password password) {
            return password.value();
        }
        if (value instanceof Class<?> type) {
            return type.getName();
        }
        if (value instanceof Collection<?> list) {
            return list.stream().map(NodeProperties::text).collect(Collectors.joining(","));
        }
        return value.toString();
    }
}
