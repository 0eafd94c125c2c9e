package harness;

/** The error of a test that needs what no process can offer: an object inside a node, a mock clock or a plug-in. */
final class Unsupported extends Error {
    private static final long serialVersionUID = 1L;

    private Unsupported(String need) {
        super(need);
    }

    /** Returns the error, and records it, because the test may catch it or receive it on another thread. */
    static Unsupported raise(String need) {
        RunningTest.current().addUnsupported(need);
        return new Unsupported(need);
    }
}
