package kafka.server;

import java.time.Duration;
import kafka.network.SocketServer;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.network.ListenerName;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.MetadataCache;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.storage.internals.log.LogManager;
import scala.Option;

/**
 * The replacement for Apache's interface of the same name, which comes later on the class path. It has only the
 * methods that a process can answer. A test that calls another gets {@code NoSuchMethodError}.
 */
public interface KafkaBroker {
    void startup();

    void shutdown();

    default void shutdown(Duration timeout) {
        shutdown();
    }

    /** Returns at once, because {@link #shutdown()} has waited for the process. */
    default void awaitShutdown() {}

    boolean isShutdown();

    default BrokerState brokerState() {
        return isShutdown() ? BrokerState.NOT_RUNNING : BrokerState.RUNNING;
    }

    default int boundPort(ListenerName listener) {
        return socketServer().boundPort(listener);
    }

    KafkaConfig config();

    String clusterId();

    SocketServer socketServer();

    MetadataCache metadataCache();

    Option<Plugin<Authorizer>> authorizerPlugin();

    CredentialProvider credentialProvider();

    DelegationTokenCache tokenCache();

    KafkaApis dataPlaneRequestProcessor();

    GroupCoordinator groupCoordinator();

    ReplicaManager replicaManager();

    LogManager logManager();
}
