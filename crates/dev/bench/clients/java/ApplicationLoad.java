import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.SplittableRandom;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicLongArray;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The load of the java-* cells: producers of keyed records at a fixed rate, and consumer groups at the end of the log.
 * All clients have their default configs, except for the codec.
 *
 * <p>Each byte of input starts a run. After it, prints the numbers of acknowledged records and of fetch responses so
 * far, and the median microseconds from producer to consumer since the last line. Exits with an error unless every
 * record is acknowledged and every group receives as many records.
 */
public final class ApplicationLoad {
    private static final int VALUES = 1024;
    private static final int BUCKETS = 100_000;
    private static final int BUCKET_MICROS = 20;
    private static final Duration TIMEOUT = Duration.ofSeconds(90);

    private final String bootstrap = System.getProperty("load.bootstrap");
    private final String topic = System.getProperty("load.topic");
    private final String codec = System.getProperty("load.codec");
    private final int partitions = Integer.getInteger("load.partitions");
    private final int valueBytes = Integer.getInteger("load.value.bytes");
    private final int rate = Integer.getInteger("load.rate");
    private final int producers = Integer.getInteger("load.producers");
    private final int groups = Integer.getInteger("load.groups");
    private final int members = Integer.getInteger("load.members");
    private final long runMs = Long.getLong("load.run.ms");

    private final CountDownLatch assigned = new CountDownLatch(groups * members);
    private final AtomicLong acknowledged = new AtomicLong();
    private final List<Metric> fetchTotals = new CopyOnWriteArrayList<>();
    private final AtomicLongArray latencies = new AtomicLongArray(BUCKETS);
    private volatile boolean isProducing = true;
    private volatile boolean isConsuming = true;

    private ApplicationLoad() {}

    public static void main(String[] args) throws IOException, InterruptedException {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        new ApplicationLoad().run();
    }

    private void run() throws IOException, InterruptedException {
        List<Thread> consumerThreads = new ArrayList<>();
        List<AtomicLong> received = new ArrayList<>();
        for (int group = 0; group < groups; group++) {
            String id = topic + "-group-" + group;
            AtomicLong count = new AtomicLong();
            received.add(count);
            for (int member = 0; member < members; member++) {
                consumerThreads.add(start(() -> consume(id, count)));
            }
        }
        await("every member has its partitions", () -> assigned.getCount() == 0);

        List<Thread> producerThreads = new ArrayList<>();
        for (int producer = 0; producer < producers; producer++) {
            SplittableRandom random = new SplittableRandom(producer);
            producerThreads.add(start(() -> produce(random)));
        }
        await("a record is acknowledged", () -> acknowledged.get() > 0);
        while (System.in.read() >= 0) {
            Thread.sleep(runMs);
            long fetches = fetchTotals.stream().mapToLong(it -> ((Number) it.metricValue()).longValue()).sum();
            System.out.println(acknowledged.get() + " " + fetches + " " + takeMedianMicros());
        }

        isProducing = false;
        await("the producers have closed", () -> producerThreads.stream().noneMatch(Thread::isAlive));
        long total = acknowledged.get();
        await("every group has exactly " + total + " records",
                () -> received.stream().allMatch(count -> count.get() == total));
        isConsuming = false;
        await("the consumers have closed", () -> consumerThreads.stream().noneMatch(Thread::isAlive));
    }

    private void produce(SplittableRandom random) {
        byte[][] values = values(random);
        Map<String, Object> configs = Map.of("bootstrap.servers", bootstrap, "compression.type", codec);
        try (var producer = new KafkaProducer<>(configs, new ByteArraySerializer(), new ByteArraySerializer())) {
            // Loads the metadata before the schedule starts.
            producer.partitionsFor(topic);
            long intervalNs = TimeUnit.SECONDS.toNanos(producers) / rate;
            for (long due = System.nanoTime(); isProducing; due += intervalNs) {
                LockSupport.parkNanos(due - System.nanoTime());
                byte[] key = ByteBuffer.allocate(Long.BYTES).putLong(System.nanoTime()).array();
                producer.send(new ProducerRecord<>(topic, key, values[random.nextInt(VALUES)]), (metadata, error) -> {
                    if (error != null) {
                        fail(error);
                    }
                    acknowledged.incrementAndGet();
                });
            }
        }
    }

    private void consume(String group, AtomicLong received) {
        Map<String, Object> configs = Map.of("bootstrap.servers", bootstrap, "group.id", group);
        try (var consumer = new KafkaConsumer<>(configs, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(List.of(topic));
            while (consumer.assignment().size() != partitions / members) {
                consumer.poll(Duration.ofMillis(100));
            }
            // A new group starts at the end of the log, which it must look up before the first record is sent.
            consumer.assignment().forEach(consumer::position);
            consumer.metrics().values().stream()
                    .filter(metric -> metric.metricName().name().equals("fetch-total"))
                    .forEach(fetchTotals::add);
            assigned.countDown();
            while (isConsuming) {
                var records = consumer.poll(Duration.ofMillis(500));
                long now = System.nanoTime();
                for (var record : records) {
                    long micros = (now - ByteBuffer.wrap(record.key()).getLong()) / 1000;
                    latencies.incrementAndGet((int) Math.min(micros / BUCKET_MICROS, BUCKETS - 1));
                }
                received.addAndGet(records.count());
            }
        }
    }

    /** Returns the median latency, and empties the histogram. */
    private long takeMedianMicros() {
        long[] counts = new long[BUCKETS];
        Arrays.setAll(counts, bucket -> latencies.getAndSet(bucket, 0));
        for (int bucket = 1; bucket < BUCKETS; bucket++) {
            counts[bucket] += counts[bucket - 1];
        }
        int bucket = 0;
        while (2 * counts[bucket] < counts[BUCKETS - 1]) {
            bucket++;
        }
        return (long) bucket * BUCKET_MICROS;
    }

    /** Returns values with the alphabet of the benchmark's other payloads. */
    private byte[][] values(SplittableRandom random) {
        byte[][] values = new byte[VALUES][valueBytes];
        for (byte[] value : values) {
            for (int at = 0; at < value.length; at++) {
                value[at] = (byte) (at % 2 == 0 ? 'a' + random.nextInt(16) : '0' + random.nextInt(4));
            }
        }
        return values;
    }

    private static Thread start(Runnable work) {
        Thread thread = new Thread(work);
        thread.start();
        return thread;
    }

    private static void await(String event, BooleanSupplier isDone) throws InterruptedException {
        long begun = System.nanoTime();
        while (!isDone.getAsBoolean()) {
            if (System.nanoTime() - begun > TIMEOUT.toNanos()) {
                throw new IllegalStateException("timed out waiting until " + event);
            }
            Thread.sleep(10);
        }
    }

    private static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
