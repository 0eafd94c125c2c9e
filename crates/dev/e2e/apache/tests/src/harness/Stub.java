package harness;

import java.lang.reflect.Modifier;
import java.util.HashMap;
import java.util.Map;
import org.mockito.MockMakers;
import org.mockito.Mockito;
import org.mockito.invocation.InvocationOnMock;
import org.mockito.stubbing.Answer;

/**
 * A builder of an object that stands for a part of a node. A call of any method without an answer throws
 * {@link Unsupported}, so a test never receives an invented value.
 */
final class Stub<T> {
    private final Class<T> type;
    private final Map<String, Answer<?>> answers = new HashMap<>();

    private Stub(Class<T> type) {
        this.type = type;
        on("toString", call -> type.getSimpleName());
    }

    static <T> Stub<T> of(Class<T> type) {
        return new Stub<>(type);
    }

    /** Answers all methods of this name. */
    Stub<T> on(String method, Answer<?> answer) {
        answers.put(method, answer);
        return this;
    }

    T build() {
        // Instrumenting the class itself is much slower, so that is done only if it can have no subclass.
        String maker = Modifier.isFinal(type.getModifiers()) ? MockMakers.INLINE : MockMakers.SUBCLASS;
        var settings = Mockito.withSettings().mockMaker(maker).stubOnly().defaultAnswer(this::answer);
        return Mockito.mock(type, settings);
    }

    private Object answer(InvocationOnMock call) throws Throwable {
        String method = call.getMethod().getName();
        Answer<?> answer = answers.get(method);
        if (answer == null) {
            throw Unsupported.raise("calls " + type.getSimpleName() + "." + method);
        }
        return answer.answer(call);
    }
}
