import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.StringJoiner;
import org.apache.kafka.shaded.io.opentelemetry.proto.common.v1.KeyValue;
import org.apache.kafka.shaded.io.opentelemetry.proto.metrics.v1.MetricsData;
import org.apache.kafka.shaded.io.opentelemetry.proto.metrics.v1.ResourceMetrics;
import org.apache.kafka.shaded.io.opentelemetry.proto.metrics.v1.ScopeMetrics;

/**
 * An OTLP collector on a loopback port, which is its argument. It decodes requests with OpenTelemetry's classes, and
 * prints a line for each resource: its attributes as name=value, and the names of its metrics.
 */
public final class Collector {
    private Collector() {}

    public static void main(String[] args) throws IOException {
        var address = new InetSocketAddress(InetAddress.getLoopbackAddress(), Integer.parseInt(args[0]));
        HttpServer server = HttpServer.create(address, 0);
        server.createContext("/v1/metrics", Collector::receive);
        server.start();
        System.out.println("listening");
    }

    private static void receive(HttpExchange exchange) throws IOException {
        // An export request has the same encoding as MetricsData.
        for (ResourceMetrics entry : MetricsData.parseFrom(exchange.getRequestBody()).getResourceMetricsList()) {
            StringJoiner line = new StringJoiner(" ");
            for (KeyValue attribute : entry.getResource().getAttributesList()) {
                line.add(attribute.getKey() + "=" + attribute.getValue().getStringValue());
            }
            for (ScopeMetrics scope : entry.getScopeMetricsList()) {
                scope.getMetricsList().forEach(metric -> line.add(metric.getName()));
            }
            System.out.println(line);
        }
        exchange.sendResponseHeaders(200, -1);
        exchange.close();
    }
}
