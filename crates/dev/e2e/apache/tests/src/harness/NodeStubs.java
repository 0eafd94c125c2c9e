package harness;

import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.stream.Collectors;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import kafka.server.KafkaApis;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.config.ConfigResource.Type;
import org.apache.kafka.common.config.TopicConfig;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.controller.ResultOrError;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.image.TopicImage;
import org.apache.kafka.image.loader.MetadataLoader;
import org.apache.kafka.raft.FileQuorumStateStore;
import org.apache.kafka.raft.KafkaRaftClient;
import org.apache.kafka.raft.LeaderAndEpoch;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.raft.RaftLog;
import org.apache.kafka.server.common.ApiMessageAndVersion;

/** The parts of a node that Apache's helpers use to set up a test and to wait, answered from the node's files. */
public final class NodeStubs {
    private static final Duration POLL_INTERVAL = Duration.ofMillis(20);

    private NodeStubs() {}

    /** Sets the parts with which the helpers wait until every broker has caught up with the controller's log. */
    static void equipSharedServer(Node node) {
        // The helpers also wait for stopped brokers, which cannot catch up.
        MetadataLoader loader = Stub.of(MetadataLoader.class)
            .on("lastAppliedOffset", call -> node.runs(Role.BROKER) ? node.view().lastOffset() : Long.MAX_VALUE)
            .build();
        RaftLog log = Stub.of(RaftLog.class)
            .on("endOffset", call -> new LogOffsetMetadata(node.view().lastOffset() + 1))
            .build();
        @SuppressWarnings("unchecked") // A class literal has no type argument.
        KafkaRaftManager<ApiMessageAndVersion> raftManager =
            Stub.of(KafkaRaftManager.class).on("raftLog", call -> log).on("client", call -> raftClient(node)).build();
        node.shared().loader_$eq(loader);
        node.shared().raftManager_$eq(raftManager);
    }

    public static SocketServer socketServer(Node node) {
        return Stub.of(SocketServer.class)
            .on("config", call -> node.staticConfig())
            .on("boundPort", call -> node.port(call.<ListenerName>getArgument(0).value()))
            .build();
    }

    public static KafkaApis requestProcessor(Node node) {
        return Stub.of(KafkaApis.class)
            .on("brokerId", call -> node.id())
            .on("authorizerPlugin", call -> AuthorizerStub.plugin(node))
            .on("metadataCache", call -> node.view().cache())
            .on("isConsumerGroupProtocolEnabled", call -> isConsumerGroupProtocolEnabled(node))
            .build();
    }

    /** Returns a coordinator that gives the helpers the configs with which they create the offsets topic. */
    public static GroupCoordinator groupCoordinator(Node node) {
        Map<String, String> topicConfigs = Map.of(
            TopicConfig.CLEANUP_POLICY_CONFIG, TopicConfig.CLEANUP_POLICY_COMPACT,
            TopicConfig.COMPRESSION_TYPE_CONFIG, "producer",
            TopicConfig.SEGMENT_BYTES_CONFIG, node.staticConfig().getInt("offsets.topic.segment.bytes").toString());
        return Stub.of(GroupCoordinator.class)
            .on("groupMetadataTopicConfigs", call -> topicConfigs)
            .on("groupConfig", call -> groupConfig(node, call.getArgument(0)))
            .build();
    }

    public static Controller controller(Node node) {
        return Stub.of(Controller.class)
            .on("isActive", call -> isActiveController(node))
            .on("waitForReadyBrokers", call -> awaitUnfencedBrokers(node, call.<Integer>getArgument(0)))
            .on("findAllTopicIds", call -> topicsByName(node, TopicImage::id))
            .on("findTopicIds", call -> topicsByName(node, topic -> ResultOrError.of(topic.id())))
            .build();
    }

    private static boolean isConsumerGroupProtocolEnabled(Node node) {
        Map<String, Short> features = node.view().image().features().finalizedVersions();
        return features.getOrDefault("group.version", (short) 0) > 0
            && node.staticConfig().getList("group.coordinator.rebalance.protocols").contains("consumer");
    }

    /** Returns a group's configs in effect, if it has any of its own. */
    private static Optional<GroupConfig> groupConfig(Node node, String group) throws InterruptedException {
        if (node.view().image().configs().configMapForResource(new ConfigResource(Type.GROUP, group)).isEmpty()) {
            return Optional.empty();
        }
        return Optional.of(new GroupConfig(node.reportedConfig().describe(Type.GROUP, group)));
    }

    private static KafkaRaftClient<?> raftClient(Node node) {
        return Stub.of(KafkaRaftClient.class).on("leaderAndEpoch", call -> storedLeader(node)).build();
    }

    private static boolean isActiveController(Node node) {
        return node.runs(Role.CONTROLLER) && storedLeader(node).isLeader(node.id());
    }

    /** Returns the leader of the quorum in the node's file {@code quorum-state}. */
    private static LeaderAndEpoch storedLeader(Node node) {
        return new FileQuorumStateStore(node.view().directory().resolve("quorum-state").toFile())
            .readElectionState()
            .map(state -> new LeaderAndEpoch(state.optionalLeaderId(), state.epoch()))
            .orElse(LeaderAndEpoch.UNKNOWN);
    }

    private static CompletableFuture<Void> awaitUnfencedBrokers(Node node, int count) throws InterruptedException {
        while (node.view().image().cluster().brokers().values().stream().filter(it -> !it.fenced()).count() < count) {
            Thread.sleep(POLL_INTERVAL.toMillis());
        }
        return CompletableFuture.completedFuture(null);
    }

    private static <T> CompletableFuture<Map<String, T>> topicsByName(Node node, Function<TopicImage, T> value) {
        var topics = node.view().image().topics().topicsByName().values();
        return CompletableFuture.completedFuture(topics.stream().collect(Collectors.toMap(TopicImage::name, value)));
    }
}
