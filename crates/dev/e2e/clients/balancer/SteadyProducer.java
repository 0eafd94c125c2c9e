import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;

/**
 * A producer with default configs that sends a record every two milliseconds until stdin closes.
 *
 * <p>Arguments: BOOTSTRAP TOPIC. Prints "ready" after a warm-up, and finally the numbers of acknowledged and of failed
 * records, and the largest delay after the warm-up in milliseconds.
 */
public final class SteadyProducer {
    private static final int WARM_UP_RECORDS = 500;

    private SteadyProducer() {}

    public static void main(String[] arguments) throws Exception {
        AtomicBoolean stopping = new AtomicBoolean();
        AtomicLong acknowledged = new AtomicLong();
        AtomicLong failed = new AtomicLong();
        AtomicLong delayNanosMax = new AtomicLong();
        Map<String, Object> configs = Map.of("bootstrap.servers", arguments[0]);
        try (var producer = new KafkaProducer<>(configs, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; number < WARM_UP_RECORDS; number++) {
                producer.send(new ProducerRecord<>(arguments[1], "key" + number, "warm-up")).get();
            }
            System.out.println("ready");
            Thread sender = new Thread(() -> {
                for (long number = 0; !stopping.get(); number++) {
                    long sentAt = System.nanoTime();
                    producer.send(new ProducerRecord<>(arguments[1], "key" + number, "value"), (metadata, error) -> {
                        delayNanosMax.accumulateAndGet(System.nanoTime() - sentAt, Math::max);
                        (error == null ? acknowledged : failed).incrementAndGet();
                        if (error != null) {
                            error.printStackTrace();
                        }
                    });
                    LockSupport.parkNanos(2_000_000);
                }
            });
            sender.start();
            System.in.readAllBytes();
            stopping.set(true);
            sender.join();
        }
        System.out.println(acknowledged + " " + failed + " " + delayNanosMax.get() / 1_000_000);
    }
}
