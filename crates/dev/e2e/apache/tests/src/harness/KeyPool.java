package harness;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyPair;
import java.security.KeyPairGenerator;
import java.security.KeyPairGeneratorSpi;
import java.security.Provider;
import java.security.SecureRandom;
import java.security.Security;
import java.security.interfaces.RSAPrivateCrtKey;
import java.security.spec.PKCS8EncodedKeySpec;
import java.security.spec.RSAPublicKeySpec;

/**
 * A generator of RSA keys that gives every test the same series of distinct keys. Apache's test kit generates a key
 * for each cluster, which takes more processor time than most tests. All workers and runs share the keys through files.
 */
public final class KeyPool extends KeyPairGeneratorSpi {
    private static final int POOLED_KEY_BITS = 2048;
    private static final String JDK_PROVIDER = "SunRsaSign";
    private static int nextIndex;

    private int keyBits = POOLED_KEY_BITS;

    /** Creates a generator. The JDK calls this through the provider. */
    public KeyPool() {}

    /** Makes this class the JVM's preferred generator of RSA keys. */
    static void install() {
        Security.insertProviderAt(new PoolProvider(), 1);
    }

    /** Restarts the series for the next test. */
    static synchronized void rewind() {
        nextIndex = 0;
    }

    @Override
    public void initialize(int bits, SecureRandom random) {
        keyBits = bits;
    }

    @Override
    public KeyPair generateKeyPair() {
        try {
            return keyBits == POOLED_KEY_BITS ? nextPooled() : generate(keyBits);
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException(e);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private static synchronized KeyPair nextPooled() throws GeneralSecurityException, IOException {
        Path file = Settings.KEYS.resolve(nextIndex + ".der");
        nextIndex++;
        if (!Files.exists(file)) {
            // Another worker may store this key at the same time. Either key will do.
            Path partial = Files.createTempFile(Files.createDirectories(Settings.KEYS), "partial", null);
            Files.write(partial, generate(POOLED_KEY_BITS).getPrivate().getEncoded());
            Files.move(partial, file, StandardCopyOption.ATOMIC_MOVE);
        }
        KeyFactory factory = KeyFactory.getInstance("RSA", JDK_PROVIDER);
        var key = (RSAPrivateCrtKey) factory.generatePrivate(new PKCS8EncodedKeySpec(Files.readAllBytes(file)));
        var publicKey = factory.generatePublic(new RSAPublicKeySpec(key.getModulus(), key.getPublicExponent()));
        return new KeyPair(publicKey, key);
    }

    private static KeyPair generate(int bits) throws GeneralSecurityException {
        KeyPairGenerator generator = KeyPairGenerator.getInstance("RSA", JDK_PROVIDER);
        generator.initialize(bits);
        return generator.generateKeyPair();
    }

    private static final class PoolProvider extends Provider {
        private static final long serialVersionUID = 1L;

        PoolProvider() {
            super("KeyPool", "1", "RSA keys that are reused between tests");
            put("KeyPairGenerator.RSA", KeyPool.class.getName());
        }
    }
}
