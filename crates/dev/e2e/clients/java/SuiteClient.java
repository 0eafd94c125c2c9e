import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Future;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerGroupMetadata;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** What kafka-clients does beside the client under test; `clients_suite.rs` says what for. */
public final class SuiteClient {
    private static final Map<String, String> ASSIGNORS = Map.of(
        "range", "RangeAssignor", "roundrobin", "RoundRobinAssignor",
        "sticky", "StickyAssignor", "cooperative-sticky", "CooperativeStickyAssignor");

    public static void main(String[] args) throws Exception {
        switch (args[0]) {
            case "partitions" -> partitions(args[1], args[2], Integer.parseInt(args[3]));
            case "transactions" -> transactions(args[1], args[2]);
            case "read" -> read(args[1], args[2], Integer.parseInt(args[3]));
            case "member" -> member(args[1], args[2], args[3], args[4], Long.parseLong(args[5]));
            case "endure" -> endure(args[1], args[2]);
            case "transaction" -> transaction(args[1], args[2]);
            default -> throw new IllegalArgumentException(args[0]);
        }
    }

    private static KafkaProducer<String, String> producer(String bootstrap, Map<String, Object> more) {
        Map<String, Object> config = new HashMap<>(more);
        config.put("bootstrap.servers", bootstrap);
        return new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    private static KafkaConsumer<String, String> consumer(String bootstrap, Map<String, Object> more) {
        Map<String, Object> config = new HashMap<>(more);
        config.put("bootstrap.servers", bootstrap);
        config.put("auto.offset.reset", "earliest");
        config.put("enable.auto.commit", false);
        return new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    /** Sends keys and prints the partition of each. */
    private static void partitions(String bootstrap, String topic, int count) throws Exception {
        try (var producer = producer(bootstrap, Map.of())) {
            for (int i = 0; i < count; i++) {
                System.out.println(producer.send(new ProducerRecord<>(topic, "key-" + i, "v")).get().partition());
            }
        }
    }

    /** Ten committed records, ten aborted ones, ten committed ones, in partition 0. */
    private static void transactions(String bootstrap, String topic) throws Exception {
        try (var producer = producer(bootstrap, Map.of("transactional.id", topic))) {
            producer.initTransactions();
            for (int round = 0; round < 3; round++) {
                producer.beginTransaction();
                for (int i = 0; i < 10; i++) {
                    producer.send(new ProducerRecord<>(topic, 0, null, (round == 1 ? "gone-" : "kept-") + round + "-" + i));
                }
                producer.flush();
                if (round == 1) {
                    producer.abortTransaction();
                } else {
                    producer.commitTransaction();
                }
            }
        }
    }

    /** Ten records and an offset of a group, committed when stdin says something. */
    private static void transaction(String bootstrap, String topic) throws Exception {
        Map<String, Object> config = Map.of("transactional.id", topic, "transaction.timeout.ms", 600000);
        try (var producer = producer(bootstrap, config)) {
            producer.initTransactions();
            producer.beginTransaction();
            for (int i = 0; i < 10; i++) {
                producer.send(new ProducerRecord<>(topic, 0, null, "kept-" + i));
            }
            producer.sendOffsetsToTransaction(
                Map.of(new org.apache.kafka.common.TopicPartition(topic, 0), new OffsetAndMetadata(5)),
                new ConsumerGroupMetadata(topic));
            producer.flush();
            System.out.println("open");
            System.in.read();
            producer.commitTransaction();
        }
    }

    /** Reads so many records of a topic and prints them: partition, offset, key, value, header. */
    private static void read(String bootstrap, String topic, int count) {
        try (var consumer = consumer(bootstrap, Map.of())) {
            consumer.assign(consumer.partitionsFor(topic).stream()
                .map(p -> new org.apache.kafka.common.TopicPartition(topic, p.partition())).toList());
            for (int seen = 0; seen < count;) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    seen++;
                    System.out.println(record.partition() + " " + record.offset() + " " + record.key() + " " + record.value()
                        + " " + new String(record.headers().lastHeader("h").value()));
                }
            }
        }
    }

    /** Sends, and reads as a member of a group, until stdin says something: what is read is what was sent. */
    private static void endure(String bootstrap, String topic) throws Exception {
        Map<Long, Integer> sent = new HashMap<>();
        Map<Long, Integer> read = new HashMap<>();
        try (var producer = producer(bootstrap, Map.of()); var consumer = consumer(bootstrap, Map.of("group.id", topic))) {
            consumer.subscribe(List.of(topic));
            while (System.in.available() == 0 || read.size() < sent.size()) {
                if (System.in.available() == 0) {
                    List<Future<RecordMetadata>> underWay = new ArrayList<>();
                    for (int i = 0; i < 100; i++) {
                        underWay.add(producer.send(new ProducerRecord<>(topic, Integer.toString(sent.size() + i))));
                    }
                    for (var receipt : underWay) {
                        sent.put(place(receipt.get().partition(), receipt.get().offset()), sent.size());
                    }
                }
                for (var record : consumer.poll(Duration.ofMillis(10))) {
                    read.put(place(record.partition(), record.offset()), Integer.valueOf(record.value()));
                    if (read.size() == 1) {
                        System.out.println("under way");
                    }
                }
                consumer.commitAsync();
            }
        }
        if (!sent.equals(read)) {
            throw new IllegalStateException(sent.size() + " records were sent, " + read.size() + " others were read");
        }
        System.err.println("e2e: kafka-clients has sent and read " + sent.size() + " records");
    }

    /** Small, as there are millions in a long run. */
    private static long place(int partition, long offset) {
        return (long) partition << 48 | offset;
    }

    /** A member that prints what it reads until its partitions have come to this end, and it too; "stop" is none of it. */
    private static void member(String bootstrap, String topic, String group, String assignor, long end) {
        Map<String, Object> config = Map.of("group.id", group, "session.timeout.ms", 10000, "heartbeat.interval.ms", 300,
            "partition.assignment.strategy", "org.apache.kafka.clients.consumer." + ASSIGNORS.get(assignor));
        try (var consumer = consumer(bootstrap, config)) {
            consumer.subscribe(List.of(topic));
            while (true) {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    if (!record.value().equals("stop")) {
                        System.out.println(record.partition() + " " + record.offset());
                    }
                }
                try {
                    consumer.commitSync();
                } catch (RebalanceInProgressException | CommitFailedException e) {
                    // The group is going on without this member's last poll: the next one joins again.
                    continue;
                }
                // In a rebalance there may be none, and records left all the same.
                var assigned = consumer.assignment();
                if (!assigned.isEmpty() && assigned.stream().allMatch(p -> consumer.position(p) >= end)) {
                    return;
                }
            }
        }
    }
}
