import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.URI;
import java.net.URLDecoder;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.MessageDigest;
import java.time.OffsetDateTime;
import java.time.format.DateTimeFormatter;
import java.util.Base64;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import javax.crypto.Mac;
import javax.crypto.spec.SecretKeySpec;
import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;
import org.apache.kafka.common.errors.SaslAuthenticationException;
import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallback;

/**
 * Lets Apache Kafka stand in for Amazon MSK in eu-west-1, by recomputing the signature of each IAM token.
 *
 * <p>The key ID has the secret ID-secret and the session token ID/session+=. It is valid while the node's directory has
 * the file ID, whose text is the principal. Each of the files throttle-0 and throttle-1 rejects one login.
 */
public final class IamValidator implements AuthenticateCallbackHandler {
    private static final String HOST = "kafka.eu-west-1.amazonaws.com";

    private record Token(String value, Set<String> scope, long lifetimeMs, String principalName, Long startTimeMs)
        implements OAuthBearerToken {
    }

    @Override
    public void configure(Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {
    }

    @Override
    public void close() {
    }

    @Override
    public void handle(Callback[] callbacks) throws IOException, UnsupportedCallbackException {
        if (!(callbacks[0] instanceof OAuthBearerValidatorCallback callback)) {
            throw new UnsupportedCallbackException(callbacks[0]);
        }
        if (Files.deleteIfExists(Path.of("throttle-0")) || Files.deleteIfExists(Path.of("throttle-1"))) {
            throw new SaslAuthenticationException("[id]: Too many connects");
        }
        try {
            callback.token(validate(callback.tokenValue()));
        } catch (GeneralSecurityException error) {
            throw new SaslAuthenticationException("[id]: Access denied", error);
        }
    }

    private static Token validate(String value) throws IOException, GeneralSecurityException {
        var url = URI.create(new String(Base64.getUrlDecoder().decode(value), UTF_8));
        var signed = new TreeMap<String, String>();
        var values = new TreeMap<String, String>();
        for (String pair : url.getRawQuery().split("&")) {
            String[] parts = pair.split("=");
            signed.put(parts[0], pair);
            values.put(parts[0], URLDecoder.decode(parts[1], UTF_8));
        }
        signed.keySet().removeAll(Set.of("User-Agent", "X-Amz-Signature"));
        String id = values.get("X-Amz-Credential").split("/")[0];
        String time = values.get("X-Amz-Date");
        if (!url.getHost().equals(HOST)
            || !"kafka-cluster:Connect".equals(values.get("Action"))
            || !"900".equals(values.get("X-Amz-Expires"))
            || !(id + "/session+=").equals(values.get("X-Amz-Security-Token"))
            || !signature(id + "-secret", time, String.join("&", signed.values())).equals(values.get("X-Amz-Signature"))
            || !Files.exists(Path.of(id))) {
            throw new GeneralSecurityException("invalid token");
        }
        long start = OffsetDateTime.parse(time, DateTimeFormatter.ofPattern("yyyyMMdd'T'HHmmssX")).toEpochSecond() * 1000;
        String principal = Files.readString(Path.of(id));
        System.out.println("IAM login with " + id + " as " + principal);
        return new Token(value, Set.of(), start + 900_000, principal, start);
    }

    private static String signature(String secret, String time, String query) throws GeneralSecurityException {
        String scope = time.substring(0, 8) + "/eu-west-1/kafka-cluster/aws4_request";
        String request = String.join("\n", "GET", "/", query, "host:" + HOST, "", "host", sha256(""));
        byte[] key = ("AWS4" + secret).getBytes(UTF_8);
        for (String part : scope.split("/")) {
            key = hmac(key, part);
        }
        return HexFormat.of().formatHex(hmac(key, String.join("\n", "AWS4-HMAC-SHA256", time, scope, sha256(request))));
    }

    private static byte[] hmac(byte[] key, String text) throws GeneralSecurityException {
        var mac = Mac.getInstance("HmacSHA256");
        mac.init(new SecretKeySpec(key, "HmacSHA256"));
        return mac.doFinal(text.getBytes(UTF_8));
    }

    private static String sha256(String text) throws GeneralSecurityException {
        return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(text.getBytes(UTF_8)));
    }
}
