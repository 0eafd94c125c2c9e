package harness;

import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.time.Instant;
import java.util.Base64;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import org.apache.kafka.common.message.SaslAuthenticateRequestData;
import org.apache.kafka.common.message.SaslHandshakeRequestData;
import org.apache.kafka.common.requests.SaslAuthenticateRequest;
import org.apache.kafka.common.requests.SaslHandshakeRequest;
import org.apache.kafka.common.utils.Utils;

/** A proxy that logs in to a node with an unsigned OAuth token, and then relays a plaintext client's bytes. */
final class LoginProxy {
    static final String MECHANISM = "OAUTHBEARER";

    private static final Duration TOKEN_LIFETIME = Duration.ofHours(1);

    private final ServerSocket server = new ServerSocket();
    private final Set<Socket> clients = ConcurrentHashMap.newKeySet();
    private final int nodePort;

    /** Starts to listen. The supplier is called for each connection, because a test can change its principal. */
    LoginProxy(int port, int nodePort, Supplier<String> users) throws IOException {
        this.nodePort = nodePort;
        server.setReuseAddress(true);
        server.bind(new InetSocketAddress("localhost", port));
        runUntilClosed(() -> {
            while (true) {
                Socket client = server.accept();
                clients.add(client);
                String user = users.get();
                runUntilClosed(() -> serve(client, user));
            }
        });
    }

    void close() {
        Utils.closeQuietly(server, "the proxy's listener");
        clients.forEach(client -> Utils.closeQuietly(client, "a connection to the proxy"));
    }

    private void serve(Socket client, String user) throws IOException {
        try (client; Socket node = new Socket("localhost", nodePort)) {
            client.setTcpNoDelay(true);
            node.setTcpNoDelay(true);
            logIn(node, user);
            runUntilClosed(() -> {
                try (node) {
                    client.getInputStream().transferTo(node.getOutputStream());
                }
            });
            node.getInputStream().transferTo(client.getOutputStream());
        } finally {
            clients.remove(client);
        }
    }

    private static void logIn(Socket node, String user) throws IOException {
        var handshake = new SaslHandshakeRequestData().setMechanism(MECHANISM);
        Requests.exchange(node, new SaslHandshakeRequest.Builder(handshake).build());
        // The client's first message of RFC 7628, whose separator is the byte 1.
        String message = "n,,\1auth=Bearer " + unsignedToken(user) + "\1\1";
        var authentication = new SaslAuthenticateRequestData().setAuthBytes(message.getBytes(StandardCharsets.UTF_8));
        Requests.exchange(node, new SaslAuthenticateRequest.Builder(authentication).build());
    }

    private static String unsignedToken(String user) {
        Instant issued = Instant.now().minusSeconds(1);
        String claims = "{\"sub\":\"%s\",\"iat\":%s,\"exp\":%s}"
            .formatted(user, issued.getEpochSecond(), issued.plus(TOKEN_LIFETIME).getEpochSecond());
        return base64("{\"alg\":\"none\"}") + "." + base64(claims) + ".";
    }

    private static String base64(String text) {
        return Base64.getUrlEncoder().withoutPadding().encodeToString(text.getBytes(StandardCharsets.UTF_8));
    }

    private interface SocketTask {
        void run() throws IOException;
    }

    private static void runUntilClosed(SocketTask task) {
        Worker.startDaemon("proxy", () -> {
            try {
                task.run();
            } catch (IOException closed) {
                // The peer sees a closed connection, as it would without the proxy.
            }
        });
    }
}
