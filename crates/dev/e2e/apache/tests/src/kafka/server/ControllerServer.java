package kafka.server;

import harness.AuthorizerStub;
import harness.Node;
import harness.NodeStubs;
import harness.Role;
import java.util.concurrent.CompletableFuture;
import kafka.network.SocketServer;
import kafka.raft.KafkaRaftManager;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.controller.Controller;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.KafkaConfigSchema;
import org.apache.kafka.metadata.bootstrap.BootstrapMetadata;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;

/**
 * The replacement for Apache's class of the same name: the controller role of a process. It has only the methods that
 * a process can answer. A test that calls another gets {@code NoSuchMethodError}.
 */
public class ControllerServer {
    private final Node node;
    private final CompletableFuture<Integer> firstPort = new CompletableFuture<>();

    /** Creates the role. The process has its own schema, and reads the bootstrap metadata from its directory. */
    public ControllerServer(SharedServer shared, KafkaConfigSchema schema, BootstrapMetadata bootstrap) {
        node = Node.of(shared);
    }

    public void startup() {
        node.start(Role.CONTROLLER);
        firstPort.complete(node.controllerPort());
    }

    public void shutdown() {
        node.stop(Role.CONTROLLER);
    }

    /** Returns at once, because {@link #shutdown()} has waited for the process. */
    public void awaitShutdown() {}

    public CompletableFuture<Integer> socketServerFirstBoundPortFuture() {
        return firstPort;
    }

    public SharedServer sharedServer() {
        return node.shared();
    }

    public KafkaConfig config() {
        return node.staticConfig();
    }

    public String clusterId() {
        return node.shared().clusterId();
    }

    public SocketServer socketServer() {
        return NodeStubs.socketServer(node);
    }

    public KRaftMetadataCache metadataCache() {
        return node.view().cache();
    }

    public Option<Plugin<Authorizer>> authorizerPlugin() {
        return AuthorizerStub.plugin(node);
    }

    public CredentialProvider credentialProvider() {
        return node.view().credentials();
    }

    public KafkaRaftManager<?> raftManager() {
        return node.shared().raftManager();
    }

    public Controller controller() {
        return NodeStubs.controller(node);
    }
}
