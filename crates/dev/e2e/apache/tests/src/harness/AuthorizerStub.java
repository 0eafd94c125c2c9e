package harness;

import java.io.IOException;
import java.net.Socket;
import java.util.List;
import org.apache.kafka.common.acl.AclBinding;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.errors.ApiException;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.message.CreateAclsRequestData;
import org.apache.kafka.common.message.DeleteAclsRequestData;
import org.apache.kafka.common.protocol.Errors;
import org.apache.kafka.common.requests.AbstractRequest;
import org.apache.kafka.common.requests.CreateAclsRequest;
import org.apache.kafka.common.requests.DeleteAclsRequest;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;

/** A node's authorizer, which lists the ACLs in its metadata log and changes them with requests to the controller. */
public final class AuthorizerStub {
    private static final String CLASS_CONFIG = "authorizer.class.name";

    private AuthorizerStub() {}

    /** Returns the authorizer, if the node is configured with one. */
    public static Option<Plugin<Authorizer>> plugin(Node node) {
        if (node.staticConfig().getString(CLASS_CONFIG).isEmpty()) {
            return Option.empty();
        }
        Authorizer authorizer = Stub.of(Authorizer.class)
            .on("acls", call -> acls(node, call.getArgument(0)))
            .on("createAcls", call -> change(node, creation(call.getArgument(1))))
            .on("deleteAcls", call -> change(node, deletion(call.getArgument(1))))
            .build();
        return Option.apply(Plugin.wrapInstance(authorizer, null, CLASS_CONFIG));
    }

    private static List<AclBinding> acls(Node node, AclBindingFilter filter) {
        return node.view().image().acls().acls().values().stream()
            .map(StandardAcl::toBinding)
            .filter(filter::matches)
            .toList();
    }

    private static AbstractRequest creation(List<AclBinding> acls) {
        var creations = acls.stream().map(CreateAclsRequest::aclCreation).toList();
        return new CreateAclsRequest.Builder(new CreateAclsRequestData().setCreations(creations)).build();
    }

    private static AbstractRequest deletion(List<AclBindingFilter> acls) {
        var filters = acls.stream().map(DeleteAclsRequest::deleteAclsFilter).toList();
        return new DeleteAclsRequest.Builder(new DeleteAclsRequestData().setFilters(filters)).build();
    }

    /** Sends a change and waits for it. The callers only wait for the returned futures, so there are none. */
    private static List<?> change(Node node, AbstractRequest request) throws IOException {
        try (Socket socket = new Socket("localhost", node.controllerPort())) {
            for (Errors error : Requests.exchange(socket, request).errorCounts().keySet()) {
                if (error == Errors.CLUSTER_AUTHORIZATION_FAILED) {
                    throw Unsupported.raise("changes ACLs without a principal");
                }
                if (error != Errors.NONE) {
                    throw new ApiException("the controller did not change the ACLs: " + error);
                }
            }
        }
        node.view().refresh();
        return List.of();
    }
}
