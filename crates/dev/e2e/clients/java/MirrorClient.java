import java.io.FileReader;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.header.Headers;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * The producers and consumers of the mirror tests. The first argument is a file with client configs, and the others
 * are one of these commands:
 *
 * <pre>
 * send TOPIC COUNT CODEC [TRANSACTIONAL_ID commit|abort|open]   a new producer writes COUNT records to each partition
 * dump TOPIC ISOLATION_LEVEL                                    prints each partition's offsets, and all records
 * resume TOPIC GROUP                                            a group reads to the end, and commits
 * trim TOPIC OFFSET                                             deletes the records of partition 0 below OFFSET
 * </pre>
 *
 * A record is printed as "record PARTITION OFFSET KEY VALUE TIMESTAMP HEADERS". No two records have the same value.
 */
public final class MirrorClient {
    private static final AtomicLong NUMBERS = new AtomicLong();
    private static final int KEYS = 5;

    private MirrorClient() {}

    public static void main(String[] arguments) throws Exception {
        Properties configs = new Properties();
        try (var file = new FileReader(arguments[0], StandardCharsets.UTF_8)) {
            configs.load(file);
        }
        String topic = arguments[2];
        switch (arguments[1]) {
            case "send" -> {
                configs.put("compression.type", arguments[4]);
                if (arguments.length > 5) {
                    configs.put("transactional.id", arguments[5]);
                    configs.put("transaction.timeout.ms", "600000");
                }
                send(configs, topic, Integer.parseInt(arguments[3]), arguments.length > 5 ? arguments[6] : null);
            }
            case "dump" -> dump(configs, topic, arguments[3]);
            case "resume" -> resume(configs, topic, arguments[3]);
            case "trim" -> {
                try (Admin admin = Admin.create(configs)) {
                    var before = RecordsToDelete.beforeOffset(Long.parseLong(arguments[3]));
                    admin.deleteRecords(Map.of(new TopicPartition(topic, 0), before)).all().get();
                }
            }
            default -> throw new IllegalArgumentException("unknown command " + arguments[1]);
        }
    }

    private static void send(Properties configs, String topic, int count, String ending) throws Exception {
        var producer = new KafkaProducer<>(configs, new StringSerializer(), new StringSerializer());
        try {
            int partitions = producer.partitionsFor(topic).size();
            if (ending != null) {
                producer.initTransactions();
                producer.beginTransaction();
            }
            List<ProducerRecord<String, String>> records = new ArrayList<>();
            List<Future<RecordMetadata>> receipts = new ArrayList<>();
            for (int index = 0; index < count * partitions; index++) {
                long number = NUMBERS.getAndIncrement();
                var record = new ProducerRecord<>(topic, index % partitions, "key-" + number % KEYS, "value-" + number);
                record.headers().add("number", Long.toString(number).getBytes(StandardCharsets.UTF_8));
                record.headers().add("null", null);
                records.add(record);
                receipts.add(producer.send(record));
            }
            producer.flush();
            for (int index = 0; index < records.size(); index++) {
                var it = records.get(index);
                RecordMetadata stored = receipts.get(index).get();
                print(stored.partition(), stored.offset(), it.key(), it.value(), stored.timestamp(), it.headers());
            }
            if ("commit".equals(ending)) {
                producer.commitTransaction();
            } else if ("abort".equals(ending)) {
                producer.abortTransaction();
            }
        } finally {
            // Without time to close, the producer leaves its transaction open.
            producer.close(Duration.ZERO);
        }
    }

    private static void dump(Properties configs, String topic, String isolationLevel) {
        try (var consumer = consumer(configs, isolationLevel)) {
            List<TopicPartition> partitions = partitions(consumer, topic);
            consumer.assign(partitions);
            Map<TopicPartition, Long> starts = consumer.beginningOffsets(partitions);
            Map<TopicPartition, Long> ends = consumer.endOffsets(partitions);
            starts.forEach(consumer::seek);
            for (TopicPartition it : partitions) {
                System.out.println("offsets " + it.partition() + " " + starts.get(it) + " " + ends.get(it));
            }
            readTo(consumer, ends);
        }
    }

    private static void resume(Properties configs, String topic, String group) {
        configs.put("group.id", group);
        try (var consumer = consumer(configs, "read_committed")) {
            consumer.subscribe(List.of(topic));
            readTo(consumer, consumer.endOffsets(partitions(consumer, topic)));
            consumer.commitSync();
        }
    }

    private static KafkaConsumer<String, String> consumer(Properties configs, String isolationLevel) {
        configs.putAll(Map.of("isolation.level", isolationLevel, "auto.offset.reset", "earliest",
            "enable.auto.commit", "false", "fetch.max.wait.ms", "20"));
        return new KafkaConsumer<>(configs, new StringDeserializer(), new StringDeserializer());
    }

    private static List<TopicPartition> partitions(KafkaConsumer<String, String> consumer, String topic) {
        return consumer.partitionsFor(topic).stream().map(it -> new TopicPartition(topic, it.partition())).toList();
    }

    private static void readTo(KafkaConsumer<String, String> consumer, Map<TopicPartition, Long> ends) {
        while (!consumer.assignment().equals(ends.keySet())
                || ends.keySet().stream().anyMatch(it -> consumer.position(it) < ends.get(it))) {
            for (var it : consumer.poll(Duration.ofMillis(20))) {
                print(it.partition(), it.offset(), it.key(), it.value(), it.timestamp(), it.headers());
            }
        }
    }

    private static void print(int partition, long offset, String key, String value, long timestamp, Headers headers) {
        var line = new StringBuilder("record " + partition + " " + offset + " " + key + " " + value + " " + timestamp);
        for (var header : headers) {
            String text = header.value() == null ? null : new String(header.value(), StandardCharsets.UTF_8);
            line.append(" " + header.key() + "=" + text);
        }
        System.out.println(line);
    }
}
