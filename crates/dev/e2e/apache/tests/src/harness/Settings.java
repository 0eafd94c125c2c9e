package harness;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Objects;
import java.util.Optional;

/** The system properties with which {@code cargo xtask apache-tests} configures a worker. */
final class Settings {
    /** Ottla's binary, or empty if the nodes are Apache Kafka's. */
    static final Optional<String> OTTLA = Optional.ofNullable(System.getProperty("harness.ottla"));
    /** The class path of Apache Kafka, without the classes that replace its broker and controller. */
    static final String JARS = required("harness.jars");
    /** Whether the run tests combined nodes instead of separate controllers. */
    static final boolean IS_COMBINED = required("harness.cluster").equals("combined");
    /** The directory that keeps the logs of failed tests. */
    static final Path LOGS = Path.of(required("harness.logs"));
    /** The directory of the {@link KeyPool}. */
    static final Path KEYS = Path.of(required("harness.keys"));
    /** The time that a node gets to apply a metadata record after writing it. */
    static final Duration SETTLE_TIME = Duration.ofMillis(Long.parseLong(required("harness.settle.ms")));
    /** The timeout of a test that declares none. */
    static final Duration TEST_TIMEOUT = Duration.ofSeconds(90);

    private Settings() {}

    private static String required(String name) {
        return Objects.requireNonNull(System.getProperty(name), "the system property " + name + " is not set");
    }
}
