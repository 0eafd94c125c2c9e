package harness;

import java.net.URL;
import java.util.Properties;
import java.util.TreeSet;
import java.util.regex.Pattern;

/** The detection of configs that name a class of Apache's tests, which a process cannot load. */
final class Plugins {
    private static final Pattern CLASS_NAME = Pattern.compile("[\\w.$]+\\.[\\w$]+");
    private static final Pattern IN_TEST_JAR = Pattern.compile("-test(-fixtures)?\\.jar!");

    private Plugins() {}

    /** Throws {@link Unsupported} if a config names a plug-in. */
    static void reject(Properties properties) {
        for (String key : new TreeSet<>(properties.stringPropertyNames())) {
            for (String value : properties.getProperty(key).split(",")) {
                if (isPlugin(value.trim())) {
                    throw unsupported(key);
                }
            }
        }
    }

    static Unsupported unsupported(String key) {
        return Unsupported.raise("needs a plug-in in " + key);
    }

    /** Returns whether a value names a class in a test jar, or one of the test doubles in Apache's main jars. */
    static boolean isPlugin(String value) {
        if (!CLASS_NAME.matcher(value).matches()) {
            return false;
        }
        URL location = Plugins.class.getResource("/" + value.replace('.', '/') + ".class");
        return location != null && (IN_TEST_JAR.matcher(location.toString()).find() || value.contains(".NoOp"));
    }
}
