import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Collectors;
import org.apache.kafka.clients.consumer.CommitFailedException;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.consumer.SubscriptionPattern;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RebalanceInProgressException;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

/** A group member on kafka-clients. README.md describes the arguments and the events. */
public final class Member implements ConsumerRebalanceListener {
    private final FileOutputStream events = new FileOutputStream(FileDescriptor.out);
    private final String name;
    private final KafkaConsumer<String, String> consumer;
    /** The offsets after the records that were read and are not committed yet. */
    private final Map<TopicPartition, OffsetAndMetadata> pending = new HashMap<>();
    /** Null unless the member commits in transactions. */
    private KafkaProducer<String, String> producer;

    private Member(String name, Map<String, Object> config) {
        this.name = name;
        consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
    }

    public static void main(String[] args) {
        Map<String, Object> config = new HashMap<>(Map.of(
            "bootstrap.servers", args[0],
            "group.id", args[1],
            "client.id", args[3],
            "group.protocol", args[4],
            "enable.auto.commit", false,
            "auto.offset.reset", "earliest"));
        if (args[4].equals("classic")) {
            config.put("heartbeat.interval.ms", 300);
        }
        for (String pair : List.of(args).subList(5, args.length)) {
            String[] fields = pair.split("=", 2);
            config.put(fields[0], fields[1]);
        }
        Object regex = config.remove("subscription.regex");
        Object transactionalId = config.remove("transactional.id");

        var member = new Member(args[3], config);
        if (transactionalId != null) {
            var producerConfig = Map.of("bootstrap.servers", args[0], "transactional.id", transactionalId);
            member.producer = new KafkaProducer<>(producerConfig, new StringSerializer(), new StringSerializer());
            member.producer.initTransactions();
        }
        if (regex == null) {
            member.consumer.subscribe(List.of(args[2]), member);
        } else {
            member.consumer.subscribe(new SubscriptionPattern(regex.toString()), member);
        }
        member.run();
    }

    private void run() {
        var endOfInput = CompletableFuture.runAsync(() -> {
            try {
                System.in.readAllBytes();
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        });
        while (!endOfInput.isDone()) {
            for (var record : consumer.poll(Duration.ofMillis(200))) {
                var partition = new TopicPartition(record.topic(), record.partition());
                print("read " + format(partition) + " " + record.offset() + " " + record.value());
                pending.put(partition, new OffsetAndMetadata(record.offset() + 1));
            }
            try {
                commit();
            } catch (CommitFailedException | RebalanceInProgressException | RetriableException error) {
                print("error " + error);
            }
        }
        consumer.close();
    }

    private void commit() {
        if (pending.isEmpty()) {
            return;
        }
        var offsets = Map.copyOf(pending);
        if (producer == null) {
            consumer.commitSync(offsets);
        } else {
            producer.beginTransaction();
            try {
                producer.sendOffsetsToTransaction(offsets, consumer.groupMetadata());
            } catch (CommitFailedException error) {
                producer.abortTransaction();
                throw error;
            }
            producer.commitTransaction();
        }
        offsets.forEach((partition, next) -> print("committed " + format(partition) + " " + next.offset()));
        pending.clear();
    }

    @Override
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
        report("assigned", partitions);
    }

    @Override
    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
        report("revoked", partitions);
        pending.keySet().removeAll(partitions);
    }

    @Override
    public void onPartitionsLost(Collection<TopicPartition> partitions) {
        report("lost", partitions);
        pending.keySet().removeAll(partitions);
    }

    private void report(String event, Collection<TopicPartition> partitions) {
        print(event + " " + partitions.stream().map(Member::format).collect(Collectors.joining(" ")));
    }

    private static String format(TopicPartition partition) {
        return partition.topic() + ":" + partition.partition();
    }

    private void print(String event) {
        try {
            events.write((name + " " + event.replace('\n', ' ') + "\n").getBytes(StandardCharsets.UTF_8));
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
