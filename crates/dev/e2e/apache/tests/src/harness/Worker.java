package harness;

import java.io.BufferedReader;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.Field;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.regex.Pattern;
import org.apache.kafka.common.utils.Utils;
import org.apache.kafka.server.common.MetadataVersion;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.LauncherDiscoveryRequest;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * A program that runs test methods one at a time, because the tests share static state.
 *
 * <p>It reads one JUnit selector per line from stdin. On stdout, it responds with a line from {@link Reporter} for
 * each test of that method, and then with {@code ready}, or with {@code retired} if the JVM has to be replaced.
 * Anything that the tests print goes to stderr.
 */
public final class Worker {
    /** Apache's checks for leaked threads ignore names with this prefix. */
    static final String THREAD_PREFIX = "junit-";

    private static final String LEAKED_THREAD = THREAD_PREFIX + "leaked";
    private static final Pattern CLIENT_THREAD = Pattern.compile("kafka-.*|consumer_background.*|" + LEAKED_THREAD);
    /** Leaked clients keep reconnecting, which takes processor time from later tests. */
    private static final int LEAKED_THREADS_MAX = 8;
    private static final Duration REFRESH_INTERVAL = Duration.ofMillis(100);
    /** A test that runs for this long has ignored the interrupt at its timeout. */
    private static final Duration HANG_TIME = Settings.TEST_TIMEOUT.multipliedBy(2);

    private static volatile Reporter reporter;

    private Worker() {}

    /** Serves requests until stdin is closed. */
    public static void main(String[] arguments) {
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintStream responses = System.out;
        PrintStream errors = System.err;
        System.setIn(InputStream.nullInputStream());
        System.setOut(errors);
        try {
            serve(requests, responses);
        } catch (IOException | ReflectiveOperationException | RuntimeException | Error e) {
            e.printStackTrace(errors);
            Runtime.getRuntime().halt(1);
        }
        // Leaked threads would keep the JVM alive.
        Runtime.getRuntime().halt(0);
    }

    private static void serve(BufferedReader requests, PrintStream responses)
            throws IOException, ReflectiveOperationException {
        useReleasedMetadataVersion();
        KeyPool.install();
        Thread main = Thread.currentThread();
        startDaemon("refresh", Worker::refreshViews);
        startDaemon("watchdog", () -> haltOnHang(main));
        // Apache's filters would leave out the tests that it has marked as flaky.
        Launcher launcher =
            LauncherFactory.create(LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build());
        for (String method = requests.readLine(); method != null; method = requests.readLine()) {
            reporter = new Reporter(method, responses);
            launcher.execute(request(method), reporter);
            reporter = null;
            deleteDataDirectories();
            if (hideLeakedThreads() > LEAKED_THREADS_MAX) {
                responses.println("retired");
                return;
            }
            responses.println("ready");
        }
    }

    /** Starts a thread that neither keeps the JVM alive nor counts as leaked. */
    static void startDaemon(String name, Runnable task) {
        Thread thread = new Thread(task, THREAD_PREFIX + name);
        thread.setDaemon(true);
        thread.start();
    }

    /** Gives the unreleased metadata.version, with which the tests format, the level of the newest released one. */
    private static void useReleasedMetadataVersion() throws ReflectiveOperationException {
        Field level = MetadataVersion.class.getDeclaredField("featureLevel");
        level.setAccessible(true);
        level.set(MetadataVersion.latestTesting(), MetadataVersion.LATEST_PRODUCTION.featureLevel());
    }

    private static LauncherDiscoveryRequest request(String method) {
        return LauncherDiscoveryRequestBuilder.request()
            .selectors(DiscoverySelectors.selectMethod(method))
            .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
            .configurationParameter("junit.jupiter.execution.timeout.default", Settings.TEST_TIMEOUT.toSeconds() + " s")
            .build();
    }

    /** Deletes the directories that Apache's tests leave until the JVM exits. */
    private static void deleteDataDirectories() throws IOException {
        File temporary = new File(System.getProperty("java.io.tmpdir"));
        for (File directory : temporary.listFiles(file -> file.isDirectory() && file.getName().startsWith("kafka"))) {
            Utils.delete(directory);
        }
    }

    /**
     * Renames the threads of clients that a test has left open, and returns their number. The next class would
     * otherwise find them by name, and fail.
     */
    private static int hideLeakedThreads() {
        List<Thread> leaked = Thread.getAllStackTraces().keySet().stream()
            .filter(thread -> CLIENT_THREAD.matcher(thread.getName()).matches())
            .toList();
        leaked.forEach(thread -> thread.setName(LEAKED_THREAD));
        return leaked.size();
    }

    /** Keeps the metadata caches current for the tests that hold a reference to one. */
    private static void refreshViews() {
        while (true) {
            Utils.sleep(REFRESH_INTERVAL.toMillis());
            RunningTest test = RunningTest.current();
            for (Node node : test.nodes()) {
                try {
                    node.view().refresh();
                } catch (RuntimeException e) {
                    test.addFault("cannot replay the metadata log of node " + node.id() + ": " + e);
                }
            }
        }
    }

    private static void haltOnHang(Thread main) {
        while (true) {
            Utils.sleep(Duration.ofSeconds(1).toMillis());
            Reporter running = reporter;
            if (running != null && RunningTest.current().elapsed().compareTo(HANG_TIME) > 0) {
                Throwable hang = new IllegalStateException("the test did not end in " + HANG_TIME.toSeconds() + " s");
                hang.setStackTrace(main.getStackTrace());
                try {
                    running.reportHang(hang);
                } finally {
                    Runtime.getRuntime().halt(1);
                }
            }
        }
    }
}
