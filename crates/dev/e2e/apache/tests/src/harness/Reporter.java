package harness;

import java.io.IOException;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.kafka.common.utils.Utils;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;

/**
 * The listener that reports the outcomes of one method's tests, and kills their nodes.
 *
 * <p>An outcome is a line with the invocation, the status, the milliseconds and a message, separated by tabs.
 * Invocations count from 1. Invocation 0 stands for the method or its class as a whole, and is reported only if that
 * fails or is disabled. The reporter only describes outcomes; {@code cargo xtask apache-tests} judges them.
 */
final class Reporter implements TestExecutionListener {
    private enum Status { PASSED, FAILED, UNSUPPORTED, PANICKED, OTHER_CLUSTER }

    private record Outcome(Status status, String message) {}

    private static final int WHOLE_METHOD = 0;
    private static final int MESSAGE_LENGTH_MAX = 600;
    private static final Pattern MISSING_METHOD = Pattern.compile(
        "NoSuchMethodError.*?kafka\\.server\\.((?:KafkaBroker|BrokerServer|ControllerServer)\\.[\\w$]+)\\(");
    private static final Pattern MISSING_CLASS = Pattern.compile("NoClassDefFoundError[:>]+ (.*)");

    private final String methodName;
    private final PrintStream responses;
    private int invocation = WHOLE_METHOD;
    /** A test that ends with {@link Unsupported} often leaves clients open, which then fails its class too. */
    private Optional<String> earlierUnsupported = Optional.empty();

    Reporter(String selector, PrintStream responses) {
        this.methodName = selector.substring(0, selector.indexOf('(')).replace("org.apache.kafka.", "");
        this.responses = responses;
        begin(WHOLE_METHOD);
    }

    @Override
    public synchronized void executionStarted(TestIdentifier test) {
        if (test.isTest()) {
            begin(invocationOf(test));
        }
    }

    @Override
    public synchronized void executionSkipped(TestIdentifier test, String reason) {
        begin(test.isTest() ? invocationOf(test) : WHOLE_METHOD);
        boolean isOtherCluster = reason.equals(ClusterTypeFilter.OTHER_CLUSTER);
        send(isOtherCluster
            ? new Outcome(Status.OTHER_CLUSTER, "")
            : new Outcome(Status.UNSUPPORTED, "disabled by Apache Kafka: " + reason));
    }

    @Override
    public synchronized void executionFinished(TestIdentifier test, TestExecutionResult result) {
        Optional<Throwable> failure = result.getThrowable();
        if (result.getStatus() == TestExecutionResult.Status.ABORTED) {
            RunningTest.current().addUnsupported("an assumption does not hold: " + failure.orElseThrow().getMessage());
        }
        if (!test.isTest()) {
            earlierUnsupported.ifPresent(RunningTest.current()::addUnsupported);
        }
        if (test.isTest() || failure.isPresent()) {
            finish(test.getDisplayName(), failure);
        }
    }

    /** Reports the running test as failed. */
    synchronized void reportHang(Throwable hang) {
        finish(methodName, Optional.of(hang));
    }

    private void begin(int number) {
        invocation = number;
        RunningTest.begin(methodName.replaceAll("[#$]", ".") + "." + number);
    }

    /** Returns the number that JUnit gives an invocation of a template, such as "#2", or 1 for a plain test. */
    private static int invocationOf(TestIdentifier test) {
        String segment = test.getUniqueIdObject().getLastSegment().getValue();
        return segment.startsWith("#") ? Integer.parseInt(segment.substring(1)) : 1;
    }

    private void finish(String displayName, Optional<Throwable> failure) {
        RunningTest test = RunningTest.current();
        test.nodes().forEach(Node::close);
        Outcome outcome = outcome(test, failure);
        try {
            if (outcome.status() == Status.PASSED) {
                Utils.delete(test.directory().toFile());
            } else {
                String trace = failure.map(Reporter::stackTrace).orElse("");
                Files.write(test.directory().resolve("failure.txt"), List.of(displayName, outcome.message(), trace));
            }
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
        if (outcome.status() == Status.UNSUPPORTED) {
            earlierUnsupported = Optional.of(outcome.message());
        }
        send(outcome);
    }

    private static Outcome outcome(RunningTest test, Optional<Throwable> failure) {
        Optional<String> panic = test.nodes().stream().flatMap(node -> node.findPanic().stream()).findFirst();
        if (panic.isPresent()) {
            return new Outcome(Status.PANICKED, panic.get());
        }
        if (failure.isPresent()) {
            Optional<String> unsupported = test.unsupported().or(() -> linkageError(failure.get()));
            if (unsupported.isPresent()) {
                return new Outcome(Status.UNSUPPORTED, unsupported.get());
            }
        }
        List<String> problems = new ArrayList<>(failure.map(Reporter::summary).stream().toList());
        problems.addAll(test.faults());
        if (!problems.isEmpty()) {
            return new Outcome(Status.FAILED, String.join("; ", problems));
        }
        // Such a test says nothing about the nodes, so it does not count as passed.
        return test.nodes().isEmpty()
            ? new Outcome(Status.UNSUPPORTED, "starts no node")
            : new Outcome(Status.PASSED, "");
    }

    /** Searches the whole trace, because assertions and futures wrap the error or copy only its text. */
    private static Optional<String> linkageError(Throwable failure) {
        String trace = stackTrace(failure);
        Matcher method = MISSING_METHOD.matcher(trace);
        if (method.find()) {
            return Optional.of("calls " + method.group(1));
        }
        Matcher type = MISSING_CLASS.matcher(trace);
        return type.find() ? Optional.of("needs the class " + type.group(1)) : Optional.empty();
    }

    private static String summary(Throwable failure) {
        Throwable root = failure;
        while (root.getCause() != null) {
            root = root.getCause();
        }
        return root == failure ? failure.toString() : failure + ", caused by " + root;
    }

    private static String stackTrace(Throwable failure) {
        StringWriter trace = new StringWriter();
        failure.printStackTrace(new PrintWriter(trace));
        return trace.toString();
    }

    private void send(Outcome outcome) {
        String status = outcome.status().name().toLowerCase(Locale.ROOT).replace('_', '-');
        String message = outcome.message().replaceAll("[\\s\\p{Cntrl}]+", " ");
        String shortened = message.substring(0, Math.min(MESSAGE_LENGTH_MAX, message.length()));
        String millis = Long.toString(RunningTest.current().elapsed().toMillis());
        responses.println(String.join("\t", Integer.toString(invocation), status, millis, shortened));
        begin(WHOLE_METHOD);
    }
}
