import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.AcknowledgeType;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaShareConsumer;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Runs members of a share group on their own threads, until it is killed. README.md has its arguments and events. */
public final class OrderWorker {
    private OrderWorker() {}

    public static void main(String[] args) {
        for (int member = 0; member < Integer.parseInt(args[2]); member++) {
            new Thread(() -> {
                try {
                    work(args[0], args[1], Long.parseLong(args[3]));
                } catch (InterruptedException | RuntimeException error) {
                    error.printStackTrace();
                    Runtime.getRuntime().halt(1);
                }
            }).start();
        }
    }

    private static void work(String bootstrap, String group, long workMs) throws InterruptedException {
        Map<String, Object> config =
            Map.of("bootstrap.servers", bootstrap, "group.id", group, "share.acknowledgement.mode", "explicit");
        try (var consumer = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of(group));
            while (true) {
                ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(1));
                records.forEach(r -> print("receive " + r.offset() + " " + r.key() + " " + r.value().length()));
                for (ConsumerRecord<String, String> record : records) {
                    Thread.sleep(workMs);
                    boolean fails = record.deliveryCount().orElseThrow() <= record.value().charAt(0) - '0';
                    print((fails ? "release " : "accept ") + record.offset());
                    consumer.acknowledge(record, fails ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT);
                }
            }
        }
    }

    /** Prints a line in a single write. */
    private static void print(String event) {
        System.out.print(event + "\n");
    }
}
