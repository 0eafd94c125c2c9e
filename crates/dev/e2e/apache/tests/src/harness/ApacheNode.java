package harness;

import org.apache.kafka.common.security.scram.internals.ScramSaslServerProvider;

/** The main class of a node that is Apache Kafka itself. */
public final class ApacheNode {
    private ApacheNode() {}

    /** Runs the node with the properties file in the arguments. */
    public static void main(String[] arguments) {
        // Some tests enable SCRAM without its login module. In a shared JVM, their clients register the provider.
        ScramSaslServerProvider.initialize();
        kafka.Kafka.main(arguments);
    }
}
