package harness;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.Socket;
import java.nio.channels.ServerSocketChannel;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListSet;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.BooleanSupplier;
import kafka.server.KafkaConfig;
import kafka.server.SharedServer;
import org.apache.kafka.common.utils.Time;
import org.apache.kafka.metadata.BrokerRegistration;

/** A node that runs as a process, with the test's configs and in the directories that Apache's code has formatted. */
public final class Node {
    private static final Duration START_TIMEOUT = Duration.ofSeconds(60);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(20);
    /** The prefix of the threads on which Apache's test kit closes a whole cluster. */
    private static final String TEST_KIT_THREAD = "kafka-cluster-test-kit";
    /** The value that leaves a socket's backlog or buffer size to the operating system. */
    private static final int SYSTEM_DEFAULT = -1;

    private final SharedServer shared;
    private final RunningTest test;
    private final KafkaConfig staticConfig;
    private final ReportedConfig reportedConfig;
    private final MetadataView view;
    private final NodeProcess process;
    private final Map<String, Integer> ports = new ConcurrentHashMap<>();
    private final Set<Role> roles = new ConcurrentSkipListSet<>();
    private final List<LoginProxy> proxies = new CopyOnWriteArrayList<>();
    private boolean hasStarted;

    Node(SharedServer shared, RunningTest test) {
        this.shared = shared;
        this.test = test;
        Map<String, Object> configs = new HashMap<>(shared.brokerConfig().originals());
        configs.put("unstable.api.versions.enable", "false");
        staticConfig = new KafkaConfig(configs, false);
        reportedConfig = new ReportedConfig(this, configs);
        view = new MetadataView(staticConfig);
        process = new NodeProcess(staticConfig.nodeId(), test);
        NodeStubs.equipSharedServer(this);
    }

    /** Returns the running test's node for this shared server, and creates it on first use. */
    public static Node of(SharedServer shared) {
        return RunningTest.current().node(shared);
    }

    public int id() {
        return staticConfig.nodeId();
    }

    public SharedServer shared() {
        return shared;
    }

    /** Returns the configs that the test gave the node. */
    public KafkaConfig staticConfig() {
        return staticConfig;
    }

    /** Returns the static configs, together with the dynamic ones that the broker reports. */
    public KafkaConfig brokerConfig() {
        return reportedConfig.current();
    }

    ReportedConfig reportedConfig() {
        return reportedConfig;
    }

    public MetadataView view() {
        return view;
    }

    public boolean runs(Role role) {
        return roles.contains(role) && process.isAlive();
    }

    /** Returns the port of the first controller listener. */
    public int controllerPort() {
        return port(staticConfig.controllerListenerNames().get(0));
    }

    /** Returns the port at which clients reach a listener. */
    int port(String listener) {
        Integer port = ports.get(listener.toUpperCase(Locale.ROOT));
        if (port == null) {
            throw new IllegalStateException("node " + id() + " has not opened the listener " + listener);
        }
        return port;
    }

    /** Starts a role, or all roles at the first call. Waits until the listeners are open and a broker is unfenced. */
    public synchronized void start(Role role) {
        if (runs(role)) {
            return;
        }
        if (shared.time() != Time.SYSTEM) {
            throw Unsupported.raise("needs a mock clock");
        }
        roles.add(role);
        if (!hasStarted) {
            staticConfig.getList("process.roles").forEach(name -> roles.add(Role.parse(name)));
            hasStarted = true;
        }
        relaunch();
        reportedConfig.watch();
    }

    /** Stops a role. A process cannot stop only its broker, so a combined node restarts as a controller. */
    public synchronized void stop(Role role) {
        if (!roles.remove(role)) {
            return;
        }
        if (role == Role.CONTROLLER) {
            roles.clear();
        }
        boolean isControllerNext = !roles.isEmpty() && Thread.currentThread().getName().startsWith(TEST_KIT_THREAD);
        if (!isControllerNext) {
            relaunch();
        }
    }

    /** Kills the process and closes its proxies. */
    void close() {
        process.kill();
        proxies.forEach(LoginProxy::close);
        proxies.clear();
    }

    Optional<String> findPanic() {
        return process.findPanic();
    }

    /** Chooses a listener's port for the next launch: the one that the test kit holds for it, or else a free one. */
    int assignPort(String listener, int configuredPort) throws IOException {
        int port = releasePort(listener, configuredPort);
        ports.put(listener, port);
        return port;
    }

    /** Opens and closes a socket, and returns its port. */
    int releasePort(String listener, int configuredPort) throws IOException {
        InetSocketAddress address = new InetSocketAddress("localhost", configuredPort);
        try (ServerSocketChannel channel =
                shared.socketFactory().openServerSocket(listener, address, SYSTEM_DEFAULT, SYSTEM_DEFAULT)) {
            return channel.socket().getLocalPort();
        }
    }

    private void relaunch() {
        try {
            process.stop();
            close();
            if (!roles.isEmpty()) {
                launch();
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        } catch (InterruptedException e) {
            throw new IllegalStateException("interrupted while starting or stopping node " + id(), e);
        }
    }

    private void launch() throws IOException, InterruptedException {
        Properties properties = NodeProperties.of(this, roles, test.directory());
        proxies.addAll(PrincipalBuilders.replace(this, roles, properties));
        Plugins.reject(properties);
        long previousEpoch = registration().map(BrokerRegistration::epoch).orElse(-1L);
        process.start(properties);
        for (Listener listener : Listener.parseAll(properties.getProperty("listeners"))) {
            awaitStart(() -> acceptsConnections(listener.port()));
        }
        if (roles.contains(Role.BROKER)) {
            awaitStart(() -> registration().filter(it -> !it.fenced() && it.epoch() > previousEpoch).isPresent());
        }
    }

    private Optional<BrokerRegistration> registration() {
        return Optional.ofNullable(view.image().cluster().broker(id()));
    }

    /** Waits for a condition. Fails early if any node has failed, because this one may depend on it. */
    private void awaitStart(BooleanSupplier isReady) throws InterruptedException {
        long deadlineNanos = System.nanoTime() + START_TIMEOUT.toNanos();
        while (!isReady.getAsBoolean()) {
            Optional<Node> failed = test.nodes().stream().filter(node -> node.process.hasFailed()).findFirst();
            if (failed.isPresent() || !process.isAlive() || System.nanoTime() > deadlineNanos) {
                abandonStart(failed.orElse(this));
            }
            Thread.sleep(POLL_INTERVAL.toMillis());
        }
    }

    private void abandonStart(Node cause) {
        close();
        roles.clear();
        String error = cause.process.lastLogLine();
        if (error.contains("gssapi")) {
            throw Unsupported.raise("needs a build with Kerberos");
        }
        throw new IllegalStateException("node " + cause.id() + " did not start: " + error);
    }

    private static boolean acceptsConnections(int port) {
        try {
            new Socket("localhost", port).close();
            return true;
        } catch (IOException refused) {
            return false;
        }
    }
}
