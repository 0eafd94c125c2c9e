import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;

/** Prints the offset and the value of partition 0's first records. Arguments: BOOTSTRAP TOPIC COUNT ISOLATION RACK. */
public final class Reader {
    private Reader() {}

    public static void main(String[] args) {
        Map<String, Object> config = Map.of("bootstrap.servers", args[0], "isolation.level", args[3],
            "client.rack", args[4], "auto.offset.reset", "earliest", "fetch.max.wait.ms", 5000);
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(new TopicPartition(args[1], 0)));
            for (int left = Integer.parseInt(args[2]); left > 0; ) {
                for (var record : consumer.poll(Duration.ofMinutes(1))) {
                    System.out.println(record.offset() + " " + record.value());
                    left--;
                }
            }
        }
    }
}
