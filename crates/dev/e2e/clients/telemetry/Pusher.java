import java.io.FileReader;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/** A producer that prints its instance id and sends records until it is killed. Arguments: BOOTSTRAP TOPIC FILE. */
public final class Pusher {
    private Pusher() {}

    public static void main(String[] args) throws IOException, InterruptedException, ExecutionException {
        Properties configs = new Properties();
        try (var file = new FileReader(args[2], StandardCharsets.UTF_8)) {
            configs.load(file);
        }
        configs.put("bootstrap.servers", args[0]);
        configs.put("client.id", "java-app");
        configs.put("linger.ms", "100");
        try (var producer = new KafkaProducer<>(configs, new StringSerializer(), new StringSerializer())) {
            System.out.println("client_instance_id=" + producer.clientInstanceId(Duration.ofSeconds(60)));
            while (true) {
                producer.send(new ProducerRecord<>(args[1], "value")).get();
            }
        }
    }
}
