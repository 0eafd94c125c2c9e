import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A worker on kafka-clients. README.md describes the commands. */
public final class Worker {
    private final String bootstrap;
    private final Map<String, KafkaProducer<String, String>> producers = new HashMap<>();
    /** The records of each producer's current transaction. */
    private final Map<String, List<Future<RecordMetadata>>> sent = new HashMap<>();
    private final Map<String, KafkaConsumer<String, String>> consumers = new HashMap<>();

    private Worker(String bootstrap) {
        this.bootstrap = bootstrap;
    }

    public static void main(String[] args) throws IOException, InterruptedException {
        Worker worker = new Worker(args[0]);
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            List<String> words = List.of(line.split(" "));
            try {
                System.out.println("ok" + worker.run(words.get(0), words.get(1), words.subList(2, words.size())));
            } catch (RuntimeException | ExecutionException error) {
                System.out.println(("error " + error + ", caused by " + error.getCause()).replace('\n', ' '));
            }
        }
    }

    /** Runs a command on the named producer or group, and returns its results, each after a space. */
    private String run(String command, String name, List<String> arguments)
        throws ExecutionException, InterruptedException {
        switch (command) {
            case "init" -> init(name, arguments.get(0), arguments.get(1));
            case "begin" -> {
                producers.get(name).beginTransaction();
                sent.put(name, new ArrayList<>());
            }
            case "send" -> send(name, arguments.get(0), arguments.subList(1, arguments.size()));
            case "flush" -> {
                producers.get(name).flush();
                for (var record : sent.get(name)) {
                    record.get();
                }
            }
            case "offsets" -> offsets(name, arguments.get(0), arguments.get(1), arguments.subList(2, arguments.size()));
            case "commit" -> producers.get(name).commitTransaction();
            case "abort" -> producers.get(name).abortTransaction();
            case "subscribe" -> consumer(name).subscribe(arguments);
            case "poll" -> {
                return poll(name);
            }
            case "rewind" -> rewind(name, arguments.get(0), arguments.subList(1, arguments.size()));
            default -> throw new IllegalArgumentException("unknown command " + command);
        }
        return "";
    }

    private void init(String name, String id, String timeoutMs) {
        Map<String, Object> config =
            Map.of("bootstrap.servers", bootstrap, "transactional.id", id, "transaction.timeout.ms", timeoutMs);
        producers.put(name, new KafkaProducer<>(config, new StringSerializer(), new StringSerializer()));
        producers.get(name).initTransactions();
    }

    private void send(String name, String topic, List<String> records) {
        for (String record : records) {
            String[] fields = record.split(":");
            var outgoing = new ProducerRecord<String, String>(topic, Integer.valueOf(fields[0]), null, fields[1]);
            sent.get(name).add(producers.get(name).send(outgoing));
        }
    }

    private void offsets(String name, String group, String topic, List<String> positions) {
        Map<TopicPartition, OffsetAndMetadata> offsets = new HashMap<>();
        for (String position : positions) {
            String[] fields = position.split(":");
            var partition = new TopicPartition(topic, Integer.parseInt(fields[0]));
            offsets.put(partition, new OffsetAndMetadata(Long.parseLong(fields[1])));
        }
        producers.get(name).sendOffsetsToTransaction(offsets, consumer(group).groupMetadata());
    }

    private String poll(String group) {
        var results = new StringBuilder();
        for (var record : consumer(group).poll(Duration.ofMillis(200))) {
            results.append(" " + record.partition() + ":" + record.offset() + ":" + record.value());
        }
        return results.toString();
    }

    private void rewind(String group, String topic, List<String> numbers) {
        Set<TopicPartition> partitions = new HashSet<>();
        numbers.forEach(number -> partitions.add(new TopicPartition(topic, Integer.parseInt(number))));
        var committed = consumer(group).committed(partitions);
        for (TopicPartition partition : partitions) {
            OffsetAndMetadata offset = committed.get(partition);
            consumer(group).seek(partition, offset == null ? 0 : offset.offset());
        }
    }

    private KafkaConsumer<String, String> consumer(String group) {
        return consumers.computeIfAbsent(group, id -> {
            Map<String, Object> config = Map.of(
                "bootstrap.servers", bootstrap,
                "group.id", id,
                "isolation.level", "read_committed",
                "enable.auto.commit", false,
                "auto.offset.reset", "earliest",
                "fetch.max.wait.ms", 100,
                "session.timeout.ms", 6000,
                "heartbeat.interval.ms", 500);
            return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        });
    }
}
