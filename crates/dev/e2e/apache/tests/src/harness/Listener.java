package harness;

import java.util.List;
import java.util.Locale;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** An entry of {@code listeners} or {@code advertised.listeners}. Its name is in upper case. */
record Listener(String name, String host, int port) {
    private static final String SEPARATOR = "://";

    static List<Listener> parseAll(String config) {
        return Stream.of(config.split(",")).map(String::trim).filter(it -> !it.isEmpty()).map(Listener::parse).toList();
    }

    static Listener parse(String entry) {
        int nameEnd = entry.indexOf(SEPARATOR);
        int hostEnd = entry.lastIndexOf(':');
        return new Listener(
            entry.substring(0, nameEnd).toUpperCase(Locale.ROOT),
            entry.substring(nameEnd + SEPARATOR.length(), hostEnd),
            Integer.parseInt(entry.substring(hostEnd + 1)));
    }

    static String join(List<Listener> listeners) {
        return listeners.stream().map(Listener::toString).collect(Collectors.joining(","));
    }

    Listener withPort(int newPort) {
        return new Listener(name, host, newPort);
    }

    @Override
    public String toString() {
        return name + SEPARATOR + host + ":" + port;
    }
}
