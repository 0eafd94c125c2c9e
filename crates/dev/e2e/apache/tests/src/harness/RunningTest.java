package harness;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArraySet;
import java.util.concurrent.atomic.AtomicReference;
import kafka.server.SharedServer;

/** The nodes of the test that is running, and the events that the test itself may not notice. Any thread may use it. */
final class RunningTest {
    private static volatile RunningTest current = new RunningTest(Settings.LOGS);

    private final Path directory;
    private final long startNanos = System.nanoTime();
    private final Map<SharedServer, Node> nodes = new ConcurrentHashMap<>();
    private final Set<String> faults = new CopyOnWriteArraySet<>();
    private final AtomicReference<String> firstUnsupported = new AtomicReference<>();

    private RunningTest(Path directory) {
        this.directory = directory;
    }

    static RunningTest current() {
        return current;
    }

    /** Starts a test whose nodes keep their configs and logs in a directory of this name. */
    static void begin(String name) {
        KeyPool.rewind();
        current = new RunningTest(Settings.LOGS.resolve(name));
    }

    /** Returns the test's directory, and creates it if necessary. */
    Path directory() {
        try {
            return Files.createDirectories(directory);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    Duration elapsed() {
        return Duration.ofNanos(System.nanoTime() - startNanos);
    }

    /** Returns the node of a broker or controller. Both roles of a combined node have the same shared server. */
    Node node(SharedServer shared) {
        return nodes.computeIfAbsent(shared, key -> new Node(key, this));
    }

    Collection<Node> nodes() {
        return nodes.values();
    }

    /** Fails the test, even if its own assertions hold. */
    void addFault(String description) {
        faults.add(description);
    }

    Set<String> faults() {
        return faults;
    }

    void addUnsupported(String need) {
        firstUnsupported.compareAndSet(null, need);
    }

    /** Returns the first thing that the test needed and that a process cannot offer. */
    Optional<String> unsupported() {
        return Optional.ofNullable(firstUnsupported.get());
    }
}
