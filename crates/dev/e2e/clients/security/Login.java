import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import javax.security.auth.login.LoginException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.AuthenticationException;
import org.apache.kafka.common.errors.AuthorizationException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** Logs in with kafka-clients. README.md describes the input and the output. */
public final class Login {
    private static final Duration TIMEOUT = Duration.ofSeconds(60);
    /** The number of records that are in flight while a connection re-authenticates. */
    private static final int WINDOW = 500;

    private final KafkaProducer<String, String> producer;
    private final KafkaConsumer<String, String> consumer;
    private final TopicPartition partition;
    private final Instant deadline = Instant.now().plus(TIMEOUT);

    private Login(KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer, JsonNode request) {
        this.producer = producer;
        this.consumer = consumer;
        this.partition = new TopicPartition(request.get("topic").asText(), request.get("partition").asInt());
    }

    public static void main(String[] args) throws IOException, InterruptedException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var mapper = new ObjectMapper();
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                System.out.println("ok " + attempt(mapper.readTree(line)));
            } catch (RuntimeException | ExecutionException error) {
                System.out.println(describe(error).replace('\n', ' '));
            }
        }
    }

    private static String describe(Throwable error) {
        String kind = "other";
        var message = new StringBuilder();
        for (Throwable cause = error; cause != null; cause = cause.getCause()) {
            if (cause instanceof AuthenticationException || cause instanceof LoginException) {
                kind = "authentication";
            } else if (cause instanceof AuthorizationException) {
                kind = "authorization";
            }
            message.append(' ').append(cause);
        }
        return kind + message;
    }

    private static String attempt(JsonNode request) throws ExecutionException, InterruptedException {
        var config = new HashMap<String, Object>(Map.of("fetch.max.wait.ms", "50", "enable.metrics.push", "false"));
        request.get("config").properties().forEach(entry -> config.put(entry.getKey(), entry.getValue().asText()));
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            var login = new Login(producer, consumer, request);
            if (request.has("reauthentications")) {
                login.stream(request.get("reauthentications").asInt());
            }
            login.seekTo(request.get("value").asText());
            return login.poll().get(0);
        }
    }

    /** Produces a record and positions the consumer at it. */
    private void seekTo(String value) throws ExecutionException, InterruptedException {
        long offset = producer.send(record(value)).get().offset();
        consumer.assign(List.of(partition));
        consumer.seek(partition, offset);
    }

    private ProducerRecord<String, String> record(String value) {
        return new ProducerRecord<>(partition.topic(), partition.partition(), null, value);
    }

    /** Returns the values of at least one record. */
    private List<String> poll() {
        while (Instant.now().isBefore(deadline)) {
            var records = consumer.poll(Duration.ofMillis(100)).records(partition);
            if (!records.isEmpty()) {
                return records.stream().map(record -> record.value()).toList();
            }
        }
        throw new IllegalStateException("timed out after " + reauthentications() + " re-authentications");
    }

    private void stream(int goal) throws ExecutionException, InterruptedException {
        seekTo("0");
        int sent = 1;
        for (int read = 0; read < sent;) {
            for (String value : poll()) {
                if (Integer.parseInt(value) != read++) {
                    throw new IllegalStateException("read " + value + " instead of " + (read - 1));
                }
            }
            if (reauthentications() < goal) {
                while (sent < read + WINDOW) {
                    producer.send(record(Integer.toString(sent++)));
                }
            }
        }
    }

    private double reauthentications() {
        return Math.min(reauthentications(producer.metrics()), reauthentications(consumer.metrics()));
    }

    private static double reauthentications(Map<MetricName, ? extends Metric> metrics) {
        return metrics.values().stream()
            .filter(metric -> metric.metricName().name().equals("successful-reauthentication-total"))
            .mapToDouble(metric -> (Double) metric.metricValue())
            .sum();
    }
}
