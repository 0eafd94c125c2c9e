package harness;

import java.io.IOException;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;
import org.apache.kafka.common.test.api.ClusterTemplate;
import org.apache.kafka.common.test.api.ClusterTest;
import org.apache.kafka.common.test.api.ClusterTests;
import org.junit.platform.commons.annotation.Testable;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;

/**
 * A program that prints the test methods that start a cluster, from the jars in its arguments.
 *
 * <p>A line has the method's framework, a tab, and its JUnit selector. The framework is {@code annotation} for
 * {@code @ClusterTest} and its relatives, {@code scala} for subclasses of {@code QuorumTestHarness}, and {@code kit}
 * for classes that build a {@code KafkaClusterTestKit} themselves. A class that cannot be loaded is printed with the
 * framework {@code unknown} and the method {@code *}, so that it fails unless it is listed as skipped.
 */
public final class Catalog {
    private Catalog() {}

    /** Prints the methods. */
    public static void main(String[] jars) throws IOException {
        for (String jar : jars) {
            try (ZipFile zip = new ZipFile(jar)) {
                for (ZipEntry entry : Collections.list(zip.entries())) {
                    if (entry.getName().endsWith("Test.class")) {
                        printClass(zip, entry);
                    }
                }
            }
        }
    }

    private static void printClass(ZipFile zip, ZipEntry entry) throws IOException {
        String name = entry.getName().replace(".class", "").replace('/', '.');
        String bytecode = new String(zip.getInputStream(entry).readAllBytes(), StandardCharsets.ISO_8859_1);
        try {
            printMethods(Class.forName(name, false, Catalog.class.getClassLoader()), bytecode);
        } catch (ClassNotFoundException | LinkageError e) {
            System.err.println("cannot load " + name + ": " + e);
            System.out.printf("unknown\t%s#*()%n", name);
        }
    }

    private static void printMethods(Class<?> type, String bytecode) {
        if (Modifier.isAbstract(type.getModifiers())) {
            return;
        }
        var methods = AnnotationSupport.findAnnotatedMethods(type, Testable.class, HierarchyTraversalMode.TOP_DOWN);
        for (Method method : methods) {
            if (declaresCluster(method)) {
                print("annotation", type, method);
            } else if (extendsScalaHarness(type)) {
                print("scala", type, method);
            } else if (bytecode.contains("KafkaClusterTestKit")) {
                print("kit", type, method);
            }
        }
    }

    private static boolean declaresCluster(Method method) {
        return Stream.of(ClusterTest.class, ClusterTests.class, ClusterTemplate.class)
            .anyMatch(method::isAnnotationPresent);
    }

    private static boolean extendsScalaHarness(Class<?> type) {
        return type != null
            && (type.getSimpleName().equals("QuorumTestHarness") || extendsScalaHarness(type.getSuperclass()));
    }

    private static void print(String framework, Class<?> type, Method method) {
        String parameters = Stream.of(method.getParameterTypes()).map(Class::getName).collect(Collectors.joining(","));
        System.out.printf("%s\t%s#%s(%s)%n", framework, type.getName(), method.getName(), parameters);
    }
}
