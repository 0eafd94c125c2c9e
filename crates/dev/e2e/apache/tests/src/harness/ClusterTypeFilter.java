package harness;

import java.lang.reflect.Method;
import java.util.List;
import java.util.stream.Stream;
import org.apache.kafka.common.test.api.ClusterConfig;
import org.apache.kafka.common.test.api.ClusterTemplate;
import org.apache.kafka.common.test.api.ClusterTest;
import org.apache.kafka.common.test.api.ClusterTestDefaults;
import org.apache.kafka.common.test.api.ClusterTests;
import org.apache.kafka.common.test.api.Type;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.platform.commons.support.ReflectionSupport;

/**
 * The JUnit extension that selects the invocations for the run's type of cluster.
 *
 * <p>A run with combined nodes has only the invocations with such nodes. A run with separate controllers has all
 * others, and also those for which Apache offers no choice, so that it covers every method.
 */
public final class ClusterTypeFilter implements ExecutionCondition {
    /** The reason that this filter gives for skipping an invocation. */
    static final String OTHER_CLUSTER = "belongs to the other type of cluster";

    private static final int TYPE_COUNT = Type.values().length;

    /** Creates the extension. JUnit finds it as a service. */
    public ClusterTypeFilter() {}

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        String name = context.getDisplayName();
        boolean isOther = Settings.IS_COMBINED
            ? name.contains("Type=Raft-Isolated")
            : name.contains("Type=Raft-Combined")
                && allowsBothTypes(context.getRequiredTestClass(), context.getRequiredTestMethod());
        return isOther
            ? ConditionEvaluationResult.disabled(OTHER_CLUSTER)
            : ConditionEvaluationResult.enabled("belongs to this type of cluster");
    }

    private static boolean allowsBothTypes(Class<?> type, Method method) {
        ClusterTemplate template = method.getAnnotation(ClusterTemplate.class);
        if (template != null) {
            Method generator = ReflectionSupport.findMethod(type, template.value()).orElseThrow();
            List<?> configs = (List<?>) ReflectionSupport.invokeMethod(generator, null);
            return configs.stream().allMatch(config -> ((ClusterConfig) config).clusterTypes().size() == TYPE_COUNT);
        }
        ClusterTestDefaults defaults = type.getDeclaredAnnotation(ClusterTestDefaults.class);
        int defaultCount = defaults == null ? TYPE_COUNT : defaults.types().length;
        ClusterTests several = method.getAnnotation(ClusterTests.class);
        Stream<ClusterTest> tests =
            several == null ? Stream.of(method.getAnnotation(ClusterTest.class)) : Stream.of(several.value());
        return tests.allMatch(test -> (test.types().length == 0 ? defaultCount : test.types().length) == TYPE_COUNT);
    }
}
