import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/**
 * Runs share consumers with one call for each line on stdin. Its argument is the bootstrap servers.
 *
 * <p>It responds with one line: {@code ok} and any results, or {@code error} and a message. The commands are:
 *
 * <ul>
 *   <li>{@code subscribe NAME TOPIC CONFIG=VALUE...} creates a consumer.
 *   <li>{@code poll NAME TIMEOUT_MS} returns {@code PARTITION:OFFSET:DELIVERY_COUNT:VALUE} for each record.
 *   <li>{@code acknowledge NAME TYPE...} takes one type for each record of the last poll, and commits. It returns
 *       {@code PARTITION:ok} or {@code PARTITION:EXCEPTION} for each partition.
 *   <li>{@code close NAME} closes the consumer.
 * </ul>
 */
public final class ShareWorker {
    private final String bootstrap;
    private final Map<String, KafkaShareConsumer<String, String>> consumers = new HashMap<>();
    /** The records of each consumer's last poll. */
    private final Map<String, List<ConsumerRecord<String, String>>> polled = new HashMap<>();

    private ShareWorker(String bootstrap) {
        this.bootstrap = bootstrap;
    }

    public static void main(String[] args) throws IOException {
        var worker = new ShareWorker(args[0]);
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            List<String> words = List.of(line.split(" "));
            try {
                List<String> results = worker.run(words.get(0), words.get(1), words.subList(2, words.size()));
                System.out.println("ok " + String.join(" ", results));
            } catch (RuntimeException error) {
                System.out.println(("error " + error + ", caused by " + error.getCause()).replace('\n', ' '));
            }
        }
    }

    private List<String> run(String command, String name, List<String> arguments) {
        switch (command) {
            case "subscribe" -> subscribe(name, arguments.get(0), arguments.subList(1, arguments.size()));
            case "poll" -> {
                return poll(name, Duration.ofMillis(Long.parseLong(arguments.get(0))));
            }
            case "acknowledge" -> {
                return acknowledge(name, arguments);
            }
            case "close" -> consumers.remove(name).close();
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
        return List.of();
    }

    private void subscribe(String name, String topic, List<String> pairs) {
        Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", bootstrap));
        for (String pair : pairs) {
            String[] fields = pair.split("=", 2);
            config.put(fields[0], fields[1]);
        }
        consumers.put(name, new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer()));
        consumers.get(name).subscribe(List.of(topic));
    }

    private List<String> poll(String name, Duration timeout) {
        List<ConsumerRecord<String, String>> records = new ArrayList<>();
        consumers.get(name).poll(timeout).forEach(records::add);
        polled.put(name, records);
        return records.stream()
            .map(r -> r.partition() + ":" + r.offset() + ":" + r.deliveryCount().orElseThrow() + ":" + r.value())
            .toList();
    }

    private List<String> acknowledge(String name, List<String> types) {
        var consumer = consumers.get(name);
        for (int index = 0; index < types.size(); index++) {
            consumer.acknowledge(polled.get(name).get(index), AcknowledgeType.valueOf(types.get(index)));
        }
        List<String> results = new ArrayList<>();
        consumer.commitSync().forEach((partition, error) ->
            results.add(partition.partition() + ":" + error.map(e -> e.getClass().getSimpleName()).orElse("ok")));
        return results;
    }
}
