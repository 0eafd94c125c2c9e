import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.CreateTopicsOptions;
import org.apache.kafka.clients.admin.NewPartitionReassignment;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;

/** Sets every key of the topic policy prod on the cluster of brokers 1 to 3 at the first argument, and breaks each. */
public final class Policies {
    private static final ConfigResource CLUSTER = new ConfigResource(ConfigResource.Type.BROKER, "");
    private static final ConfigResource TOPIC = new ConfigResource(ConfigResource.Type.TOPIC, "prod.a");

    private Policies() {
    }

    public static void main(String[] args) throws ExecutionException, InterruptedException {
        try (var admin = Admin.create(Map.of("bootstrap.servers", args[0]))) {
            for (String rule : List.of("topics=prod\\..*", "name.pattern=[a-z.]+", "partitions=1..4", "delete=deny",
                "replication.factor=3..", "config.retention.ms=..1000000", "config.cleanup.policy=delete|compact")) {
                alter(admin, CLUSTER, "topic.policies.prod." + rule.split("=")[0], rule.split("=")[1]).get();
            }
            fails("InvalidConfiguration", "unknown key", alter(admin, CLUSTER, "topic.policies.prod.size", "1"));

            var validation = new CreateTopicsOptions().validateOnly(true);
            violates("name.pattern", admin.createTopics(topic("prod.A", 1, 3)).all());
            violates("partitions is 5", admin.createTopics(topic("prod.a", 5, 3)).all());
            violates("replication.factor is 1", admin.createTopics(topic("prod.a", 1, 1), validation).all());
            admin.createTopics(topic("Other", 5, 2)).all().get();
            admin.createTopics(topic("prod.a", 1, 3)).all().get();

            violates("partitions is 5", admin.createPartitions(Map.of("prod.a", NewPartitions.increaseTo(5))).all());
            violates("config.retention.ms is 604800000", alter(admin, TOPIC, "retention.ms", null));
            violates("config.cleanup.policy", alter(admin, TOPIC, "cleanup.policy", "compact,delete"));
            alter(admin, TOPIC, "cleanup.policy", "compact").get();
            var fewer = Map.of(new TopicPartition("prod.a", 0), Optional.of(new NewPartitionReassignment(List.of(1, 2))));
            violates("replication.factor is 2", admin.alterPartitionReassignments(fewer).all());
            violates("delete is deny", admin.deleteTopics(List.of("prod.a")).all());
        }
    }

    private static List<NewTopic> topic(String name, int partitions, int replicas) {
        return List.of(new NewTopic(name, partitions, (short) replicas).configs(Map.of("retention.ms", "1000000")));
    }

    private static KafkaFuture<Void> alter(Admin admin, ConfigResource resource, String name, String value) {
        var operation = value == null ? AlterConfigOp.OpType.DELETE : AlterConfigOp.OpType.SET;
        var change = new AlterConfigOp(new ConfigEntry(name, value), operation);
        return admin.incrementalAlterConfigs(Map.of(resource, List.of(change))).all();
    }

    private static void violates(String text, KafkaFuture<Void> result) throws InterruptedException {
        fails("PolicyViolation", text, result);
    }

    private static void fails(String kind, String text, KafkaFuture<Void> result) throws InterruptedException {
        String outcome = "success";
        try {
            result.get();
        } catch (ExecutionException error) {
            outcome = error.getCause().toString();
        }
        if (!outcome.contains(kind + "Exception") || !outcome.contains(text)) {
            throw new AssertionError("expected " + kind + " with '" + text + "', but got " + outcome);
        }
    }
}
