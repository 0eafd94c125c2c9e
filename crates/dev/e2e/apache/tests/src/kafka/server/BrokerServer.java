package kafka.server;

import harness.AuthorizerStub;
import harness.LogStubs;
import harness.Node;
import harness.NodeStubs;
import harness.Role;
import kafka.network.SocketServer;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.coordinator.group.GroupCoordinator;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.storage.internals.log.LogManager;
import scala.Option;

/** The replacement for Apache's class of the same name: the broker role of a process. */
public class BrokerServer implements KafkaBroker {
    private final Node node;

    public BrokerServer(SharedServer shared) {
        node = Node.of(shared);
    }

    public SharedServer sharedServer() {
        return node.shared();
    }

    @Override
    public void startup() {
        node.start(Role.BROKER);
    }

    @Override
    public void shutdown() {
        node.stop(Role.BROKER);
    }

    @Override
    public boolean isShutdown() {
        return !node.runs(Role.BROKER);
    }

    @Override
    public KafkaConfig config() {
        return node.brokerConfig();
    }

    @Override
    public String clusterId() {
        return node.shared().clusterId();
    }

    @Override
    public SocketServer socketServer() {
        return NodeStubs.socketServer(node);
    }

    @Override
    public KRaftMetadataCache metadataCache() {
        return node.view().cache();
    }

    @Override
    public Option<Plugin<Authorizer>> authorizerPlugin() {
        return AuthorizerStub.plugin(node);
    }

    @Override
    public CredentialProvider credentialProvider() {
        return node.view().credentials();
    }

    @Override
    public DelegationTokenCache tokenCache() {
        return credentialProvider().tokenCache;
    }

    @Override
    public KafkaApis dataPlaneRequestProcessor() {
        return NodeStubs.requestProcessor(node);
    }

    @Override
    public GroupCoordinator groupCoordinator() {
        return NodeStubs.groupCoordinator(node);
    }

    @Override
    public ReplicaManager replicaManager() {
        return LogStubs.replicaManager(node);
    }

    @Override
    public LogManager logManager() {
        return LogStubs.logManager(node);
    }
}
