import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.StringReader;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.Proxy;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Map;
import java.util.Properties;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StoreQueryParameters;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsMetadata;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Grouped;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.processor.internals.DefaultKafkaClientSupplier;
import org.apache.kafka.streams.state.HostInfo;
import org.apache.kafka.streams.state.QueryableStoreTypes;

/**
 * An instance of a word count with group.protocol=streams and exactly_once_v2. It writes WORD=COUNT for every input
 * record, and exits on the first error or if the library tries to create a topic.
 *
 * <p>Arguments: BOOTSTRAP APPLICATION_ID INPUT OUTPUT STATE_DIR ENDPOINT [NAME=VALUE...]. For each word on stdin it makes
 * an interactive query and prints one line of JSON, which has the fields of {@link #query} or else "error".
 */
public final class StreamsInstance {
    private static final String STORE = "counts";

    private StreamsInstance() {
    }

    public static void main(String[] args) throws IOException {
        var config = new Properties();
        config.putAll(Map.of(
            "bootstrap.servers", args[0],
            "application.id", args[1],
            "state.dir", args[4],
            "application.server", args[5],
            "group.protocol", "streams",
            "processing.guarantee", "exactly_once_v2",
            "commit.interval.ms", 500,
            "statestore.cache.max.bytes", 0,
            "default.key.serde", Serdes.StringSerde.class,
            "default.value.serde", Serdes.StringSerde.class));
        config.load(new StringReader(String.join("\n", Arrays.copyOfRange(args, 6, args.length))));

        var builder = new StreamsBuilder();
        var words = builder.<String, String>stream(args[2]).groupBy((key, word) -> word, Grouped.as("words"));
        words.count(Materialized.as(STORE)).toStream().mapValues((word, count) -> word + "=" + count).to(args[3]);

        var streams = new KafkaStreams(builder.build(), config, new WithoutTopicCreation());
        streams.setUncaughtExceptionHandler(StreamsInstance::exit);
        streams.start();

        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String word = input.readLine(); word != null; word = input.readLine()) {
            try {
                System.out.println(query(streams, word));
            } catch (RuntimeException error) {
                System.out.println("{\"error\": \"" + error.toString().replaceAll("[\"\\\\\\s]", " ") + "\"}");
            }
        }
    }

    /** Returns all endpoints, the word's partition with its endpoints, and its count in the local copy of the store. */
    private static String query(KafkaStreams streams, String word) {
        var key = streams.queryMetadataForKey(STORE, word, new StringSerializer());
        var store = StoreQueryParameters.fromNameAndType(STORE, QueryableStoreTypes.<String, Long>keyValueStore());
        return "{\"endpoints\": %s, \"partition\": %d, \"active\": %s, \"standby\": %s, \"count\": %d}".formatted(
            json(streams.metadataForAllStreamsClients().stream().map(StreamsMetadata::hostInfo)),
            key.partition(),
            json(Stream.of(key.activeHost())),
            json(key.standbyHosts().stream()),
            streams.store(store.enableStaleStores()).get(word));
    }

    private static String json(Stream<HostInfo> endpoints) {
        var quoted = endpoints.map(endpoint -> "\"" + endpoint.host() + ":" + endpoint.port() + "\"");
        return quoted.sorted().collect(Collectors.joining(", ", "[", "]"));
    }

    private static StreamThreadExceptionResponse exit(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
        return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
    }

    /** The default clients, with an admin client that cannot create topics. */
    private static final class WithoutTopicCreation extends DefaultKafkaClientSupplier {
        @Override
        public Admin getAdmin(Map<String, Object> config) {
            Admin admin = super.getAdmin(config);
            InvocationHandler handler = (proxy, method, arguments) -> {
                if (method.getName().equals("createTopics")) {
                    exit(new IllegalStateException("the application tried to create " + arguments[0]));
                }
                return method.invoke(admin, arguments);
            };
            return (Admin) Proxy.newProxyInstance(Admin.class.getClassLoader(), new Class<?>[] {Admin.class}, handler);
        }
    }
}
