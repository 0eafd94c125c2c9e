package harness;

import java.nio.file.Path;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.metadata.AbortTransactionRecord;
import org.apache.kafka.common.metadata.BeginTransactionRecord;
import org.apache.kafka.common.metadata.EndTransactionRecord;
import org.apache.kafka.common.metadata.NoOpRecord;
import org.apache.kafka.common.protocol.ApiMessage;
import org.apache.kafka.common.protocol.ByteBufferAccessor;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.common.security.scram.internals.ScramMechanism;
import org.apache.kafka.common.security.token.delegation.internals.DelegationTokenCache;
import org.apache.kafka.image.MetadataDelta;
import org.apache.kafka.image.MetadataImage;
import org.apache.kafka.image.MetadataProvenance;
import org.apache.kafka.metadata.KRaftMetadataCache;
import org.apache.kafka.metadata.MetadataRecordSerde;
import org.apache.kafka.security.CredentialProvider;
import org.apache.kafka.server.common.KRaftVersion;

/**
 * A node's metadata: its own metadata log on disk, replayed by Apache's classes.
 *
 * <p>The files do not show when the node has applied a record, so a change becomes visible only after
 * {@link Settings#SETTLE_TIME}. A test that only reads this view checks the node's files, not its memory.
 */
public final class MetadataView {
    private final Segments log;
    private final KRaftMetadataCache cache;
    private final CredentialProvider credentials = new CredentialProvider(
        ScramMechanism.mechanismNames(), new DelegationTokenCache(ScramMechanism.mechanismNames()));
    private long replayedBytes;
    private long lastOffset = -1;

    MetadataView(KafkaConfig config) {
        log = new Segments(Path.of(config.metadataLogDir(), "__cluster_metadata-0"));
        cache = new KRaftMetadataCache(config.nodeId(), () -> KRaftVersion.KRAFT_VERSION_0);
    }

    public KRaftMetadataCache cache() {
        refresh();
        return cache;
    }

    public MetadataImage image() {
        return cache().currentImage();
    }

    /** Returns the SCRAM credentials and the delegation tokens. */
    public CredentialProvider credentials() {
        refresh();
        return credentials;
    }

    /** Returns the image of the last refresh, without reading the log or waiting. */
    MetadataImage lastImage() {
        return cache.currentImage();
    }

    synchronized long lastOffset() {
        refresh();
        return lastOffset;
    }

    Path directory() {
        return log.directory();
    }

    /** Replays the records that the node has appended since the last call. */
    synchronized void refresh() {
        long bytes = log.sizeInBytes();
        if (bytes == replayedBytes) {
            return;
        }
        replayedBytes = bytes;
        MetadataImage previous = cache.currentImage();
        MetadataDelta delta = new MetadataDelta.Builder().setImage(previous).build();
        boolean hasChanged = false;
        for (RecordBatch batch : log.batches()) {
            if (batch.lastOffset() <= lastOffset) {
                continue;
            }
            if (!batch.isValid()) {
                // The node is still writing the batch, so the next call reads it again.
                replayedBytes = -1;
                break;
            }
            hasChanged |= replay(batch, delta);
            lastOffset = batch.lastOffset();
        }
        MetadataImage image = delta.apply(new MetadataProvenance(lastOffset, 0, 0, true));
        if (hasChanged) {
            settle();
            updateCredentials(previous, image);
        }
        cache.setImage(image);
    }

    /** Replays a batch, and returns whether it has changed the metadata. */
    private static boolean replay(RecordBatch batch, MetadataDelta delta) {
        if (batch.isControlBatch()) {
            return false;
        }
        boolean hasChanged = false;
        for (var record : batch) {
            ByteBufferAccessor value = new ByteBufferAccessor(record.value());
            ApiMessage message = MetadataRecordSerde.INSTANCE.read(value, record.valueSize()).message();
            if (!(message instanceof NoOpRecord) && !isTransactionMarker(message)) {
                delta.replay(message);
                hasChanged = true;
            }
        }
        return hasChanged;
    }

    private static boolean isTransactionMarker(ApiMessage message) {
        return message instanceof BeginTransactionRecord
            || message instanceof EndTransactionRecord
            || message instanceof AbortTransactionRecord;
    }

    private static void settle() {
        try {
            Thread.sleep(Settings.SETTLE_TIME.toMillis());
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void updateCredentials(MetadataImage previous, MetadataImage image) {
        previous.scram().mechanisms().forEach((mechanism, users) ->
            users.keySet().forEach(user -> credentials.removeCredentials(mechanism, user)));
        image.scram().mechanisms().forEach((mechanism, users) ->
            users.forEach((user, data) -> credentials.updateCredential(mechanism, user, data.toCredential())));
        previous.delegationTokens().tokens().keySet().forEach(credentials.tokenCache::removeCache);
        image.delegationTokens().tokens().forEach((id, data) ->
            credentials.tokenCache.addToken(id, data.tokenInformation()));
    }
}
