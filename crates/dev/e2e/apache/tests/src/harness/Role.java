package harness;

import java.util.Locale;

/** A value of {@code process.roles}. */
public enum Role {
    BROKER,
    CONTROLLER;

    static Role parse(String name) {
        return valueOf(name.toUpperCase(Locale.ROOT));
    }

    String configValue() {
        return name().toLowerCase(Locale.ROOT);
    }
}
