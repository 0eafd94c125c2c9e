package harness;

import java.io.IOException;
import java.net.InetAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Properties;
import java.util.Set;
import org.apache.kafka.common.security.auth.KafkaPrincipal;
import org.apache.kafka.common.security.auth.KafkaPrincipalBuilder;
import org.apache.kafka.common.security.auth.PlaintextAuthenticationContext;
import org.apache.kafka.common.utils.Utils;

/**
 * The replacement for a test's principal builder.
 *
 * <p>Many tests of ACLs give a plaintext connection its principal with a Java class. Here, the node's listeners use
 * SASL on other ports. A {@link LoginProxy} takes each original port, and logs in as the user that the class returns.
 */
final class PrincipalBuilders {
    private static final String BUILDER = "principal.builder.class";
    private static final String PROTOCOL_MAP = "listener.security.protocol.map";
    /** An added listener without a proxy, because brokers log in to each other themselves. */
    private static final String PEERS = "PEERS";
    private static final List<String> MECHANISM_CONFIGS = List.of(
        "sasl.enabled.mechanisms", "sasl.mechanism.inter.broker.protocol", "sasl.mechanism.controller.protocol");

    private PrincipalBuilders() {}

    /** Rewrites the properties of a plaintext node with such a builder, and returns the proxies that it started. */
    static List<LoginProxy> replace(Node node, Set<Role> roles, Properties properties) throws IOException {
        String builder = properties.getProperty(BUILDER, "");
        if (!Plugins.isPlugin(builder) || properties.getProperty(PROTOCOL_MAP, "").matches(".*(SSL|SASL).*")) {
            return List.of();
        }
        properties.remove(BUILDER);
        properties.remove("security.inter.broker.protocol");
        properties.remove("inter.broker.listener.name");

        List<LoginProxy> proxies = new ArrayList<>();
        List<Listener> bound = new ArrayList<>();
        List<Listener> advertised = new ArrayList<>();
        for (Listener original : Listener.parseAll(properties.getProperty("listeners"))) {
            Listener hidden = addSaslListener(node, properties, original.name(), user(builder, original.name()));
            proxies.add(new LoginProxy(original.port(), hidden.port(), () -> user(builder, original.name())));
            bound.add(hidden);
            advertised.add(hidden.withPort(original.port()));
        }
        if (roles.contains(Role.BROKER)) {
            String user = user(builder, node.staticConfig().interBrokerListenerName().value());
            Listener peers = addSaslListener(node, properties, PEERS, user);
            bound.add(peers);
            advertised.add(peers);
            properties.put("inter.broker.listener.name", PEERS);
        }
        properties.put("listeners", Listener.join(bound));
        properties.put("advertised.listeners", Listener.join(advertised));
        properties.put(PROTOCOL_MAP, protocolMap(node, bound));
        MECHANISM_CONFIGS.forEach(key -> properties.put(key, LoginProxy.MECHANISM));
        return proxies;
    }

    /** Returns a listener on a free port, and configures the user as which the node logs in to its counterparts. */
    private static Listener addSaslListener(Node node, Properties properties, String name, String user)
            throws IOException {
        properties.put(
            "listener.name." + name.toLowerCase(Locale.ROOT) + ".oauthbearer.sasl.jaas.config",
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required"
                + " unsecuredLoginStringClaim_sub=\"" + user + "\";");
        return new Listener(name, "localhost", node.releasePort("hidden", 0));
    }

    /** A broker connects to a separate controller through that controller's proxy, and therefore in plaintext. */
    private static String protocolMap(Node node, List<Listener> bound) {
        List<String> names = bound.stream().map(Listener::name).toList();
        List<String> entries = new ArrayList<>();
        names.forEach(name -> entries.add(name + ":SASL_PLAINTEXT"));
        for (String name : node.staticConfig().controllerListenerNames()) {
            if (!names.contains(name)) {
                entries.add(name + ":PLAINTEXT");
            }
        }
        return String.join(",", entries);
    }

    /** Returns the user that the builder gives a connection to this listener. A login can express nothing else. */
    private static String user(String builder, String listener) {
        KafkaPrincipal principal;
        try {
            var context = new PlaintextAuthenticationContext(InetAddress.getLoopbackAddress(), listener);
            principal = Utils.newInstance(builder, KafkaPrincipalBuilder.class).build(context);
        } catch (ClassNotFoundException | RuntimeException e) {
            throw Plugins.unsupported(BUILDER);
        }
        boolean isPlainUser = principal != null
            && principal.getClass() == KafkaPrincipal.class
            && principal.getPrincipalType().equals(KafkaPrincipal.USER_TYPE);
        if (!isPlainUser) {
            throw Plugins.unsupported(BUILDER);
        }
        return principal.getName();
    }
}
