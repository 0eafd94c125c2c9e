package harness;

import java.io.File;
import java.util.Optional;
import kafka.cluster.Partition;
import kafka.server.ReplicaManager;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.metadata.PartitionRegistration;
import org.apache.kafka.storage.internals.log.LogManager;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.mockito.invocation.InvocationOnMock;
import scala.Option;
import scala.jdk.javaapi.OptionConverters;

/** A broker's replicas and logs, answered from its log directories, its metadata log and DescribeConfigs. */
public final class LogStubs {
    private LogStubs() {}

    public static LogManager logManager(Node node) {
        return Stub.of(LogManager.class)
            .on("liveLogDirs", call -> node.staticConfig().logDirs().stream().map(File::new).toList())
            .on("getLog", call -> currentLog(node, call))
            .build();
    }

    public static ReplicaManager replicaManager(Node node) {
        return Stub.of(ReplicaManager.class)
            .on("logManager", call -> logManager(node))
            .on("metadataCache", call -> node.view().cache())
            .on("getLog", call -> OptionConverters.toScala(log(node, call.getArgument(0))))
            .on("localLog", call -> OptionConverters.toScala(log(node, call.getArgument(0))))
            .on("localLogOrException",
                call -> log(node, call.getArgument(0)).orElseThrow(Errors.NOT_LEADER_OR_FOLLOWER::exception))
            .on("onlinePartition", call -> OptionConverters.toScala(partition(node, call.getArgument(0))))
            .build();
    }

    /** Answers {@code getLog(partition)} and {@code getLog(partition, isFuture)}. */
    private static Optional<UnifiedLog> currentLog(Node node, InvocationOnMock call) {
        boolean isFuture = call.getArguments().length > 1 && call.<Boolean>getArgument(1);
        if (isFuture) {
            throw Unsupported.raise("calls LogManager.getLog for a future log");
        }
        return log(node, call.getArgument(0));
    }

    private static Optional<UnifiedLog> log(Node node, TopicPartition partition) {
        return node.staticConfig().logDirs().stream()
            .map(logDir -> new File(logDir, partition.toString()).getAbsoluteFile())
            .filter(File::isDirectory)
            .findFirst()
            .map(directory -> Stub.of(UnifiedLog.class)
                .on("dir", call -> directory)
                .on("parentDir", call -> directory.getParent())
                .on("topicPartition", call -> partition)
                .on("config", call -> node.reportedConfig().describeLog(partition.topic()))
                .on("logEndOffset", call -> new Segments(directory.toPath()).logEndOffset())
                .build());
    }

    private static Optional<Partition> partition(Node node, TopicPartition partition) {
        var topic = node.view().image().topics().getTopic(partition.topic());
        PartitionRegistration state = topic == null ? null : topic.partitions().get(partition.partition());
        if (state == null || !node.runs(Role.BROKER)) {
            return Optional.empty();
        }
        boolean isLeader = state.leader == node.id();
        return log(node, partition).map(log -> Stub.of(Partition.class)
            .on("isLeader", call -> isLeader)
            .on("getLeaderEpoch", call -> state.leaderEpoch)
            .on("leaderReplicaIdOpt", call -> Option.apply(state.leader))
            .on("leaderLogIfLocal", call -> isLeader ? Option.apply(log) : Option.empty())
            .build());
    }
}
