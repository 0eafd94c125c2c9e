package harness;

import java.io.IOException;
import java.io.OutputStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.TimeUnit;

/** The successive processes of one node, which append to one log. An unrequested exit or a slow stop fails the test. */
final class NodeProcess {
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(40);
    /** Success, and a JVM's status after SIGTERM. */
    private static final Set<Integer> CLEAN_EXIT_CODES = Set.of(0, 143);
    /** These JVMs live for seconds, so the options favour a cheap start. */
    private static final List<String> APACHE_JVM_OPTIONS = List.of(
        "-Xms128m",
        "-Xmx512m",
        "-XX:+UseSerialGC",
        "-XX:TieredStopAtLevel=1",
        "-XX:-UsePerfData",
        "-XX:+UnlockDiagnosticVMOptions",
        "-XX:-BytecodeVerificationRemote",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn");

    private final int nodeId;
    private final RunningTest test;
    private volatile Process process;

    NodeProcess(int nodeId, RunningTest test) {
        this.nodeId = nodeId;
        this.test = test;
    }

    void start(Properties properties) throws IOException {
        Path file = test.directory().resolve("node-" + nodeId + ".properties");
        try (OutputStream out = Files.newOutputStream(file)) {
            properties.store(out, null);
        }
        List<String> options = inheritedSystemProperties();
        List<String> command = new ArrayList<>();
        if (Settings.OTTLA.isPresent()) {
            command.addAll(List.of(Settings.OTTLA.get(), "server"));
        } else {
            command.add("java");
            command.addAll(APACHE_JVM_OPTIONS);
            command.addAll(options);
            command.add("-Djava.io.tmpdir=" + System.getProperty("java.io.tmpdir"));
            // With the jars first, the harness replaces none of their classes.
            String classPath = Settings.JARS + ":" + System.getProperty("java.class.path");
            command.addAll(List.of("-cp", classPath, ApacheNode.class.getName()));
        }
        command.add(file.toString());
        ProcessBuilder builder = new ProcessBuilder(command)
            .redirectErrorStream(true)
            .redirectOutput(ProcessBuilder.Redirect.appendTo(log().toFile()));
        builder.environment().put("KAFKA_OPTS", String.join(" ", options));
        // While another node's process is being created, it has copies of all sockets of this JVM. Among them can be
        // the one that held this node's port.
        synchronized (NodeProcess.class) {
            process = builder.start();
        }
    }

    /** Returns the system properties that a test sets for the nodes, which it expects in its own JVM. */
    private static List<String> inheritedSystemProperties() {
        return System.getProperties().stringPropertyNames().stream()
            .filter(name -> name.equals("java.security.auth.login.config") || name.startsWith("org.apache.kafka."))
            .map(name -> "-D" + name + "=" + System.getProperty(name))
            .toList();
    }

    boolean isAlive() {
        Process running = process;
        return running != null && running.isAlive();
    }

    boolean hasFailed() {
        Process started = process;
        return started != null && !started.isAlive() && !CLEAN_EXIT_CODES.contains(started.exitValue());
    }

    /** Sends SIGTERM and waits for the exit. */
    void stop() throws InterruptedException {
        Process running = process;
        if (running == null) {
            return;
        }
        if (!running.isAlive()) {
            test.addFault("node " + nodeId + " exited by itself: " + lastLogLine());
            return;
        }
        running.destroy();
        if (!running.waitFor(STOP_TIMEOUT.toSeconds(), TimeUnit.SECONDS)) {
            test.addFault("node " + nodeId + " did not stop in " + STOP_TIMEOUT.toSeconds() + " s");
        }
    }

    /** Sends SIGKILL and waits for the exit. */
    void kill() {
        Process running = process;
        process = null;
        if (running != null) {
            awaitExit(running.destroyForcibly());
        }
    }

    /** Waits without {@code Process.onExit}, whose threads Apache's check would report as leaked. */
    private static void awaitExit(Process killed) {
        try {
            killed.waitFor();
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    /** Returns the last line of the log that is not a hint. After a failed start, that is the error. */
    String lastLogLine() {
        return logLines().stream()
            .filter(line -> !line.isBlank() && !line.startsWith("hint:"))
            .reduce("", (earlier, later) -> later);
    }

    Optional<String> findPanic() {
        return logLines().stream()
            .filter(line -> line.contains("panicked"))
            .map(line -> "node " + nodeId + ": " + line)
            .findFirst();
    }

    private List<String> logLines() {
        try {
            return Files.exists(log()) ? Files.readAllLines(log(), StandardCharsets.ISO_8859_1) : List.of();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private Path log() {
        return test.directory().resolve("node-" + nodeId + ".log");
    }
}
