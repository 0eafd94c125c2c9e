package harness;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.RecordBatch;

/** The segment files in a partition's directory, which a node may be changing while they are read. */
record Segments(Path directory) {
    private static final String SUFFIX = ".log";

    long sizeInBytes() {
        return files().stream().mapToLong(file -> file.toFile().length()).sum();
    }

    /** Returns the batches in offset order, without an incomplete one at the end of a segment. */
    List<RecordBatch> batches() {
        List<RecordBatch> batches = new ArrayList<>();
        for (Path file : files()) {
            try {
                ByteBuffer bytes = ByteBuffer.wrap(Files.readAllBytes(file));
                MemoryRecords.readableRecords(bytes).batches().forEach(batches::add);
            } catch (NoSuchFileException deleted) {
                // The segment is no longer a part of the log.
            } catch (IOException e) {
                throw new UncheckedIOException(e);
            }
        }
        return batches;
    }

    long logEndOffset() {
        long lastBaseOffset = files().stream().mapToLong(Segments::baseOffset).max().orElse(0);
        return batches().stream().mapToLong(RecordBatch::nextOffset).reduce(lastBaseOffset, Math::max);
    }

    private List<Path> files() {
        String[] names = directory.toFile().list((parent, name) -> name.endsWith(SUFFIX));
        return names == null ? List.of() : Stream.of(names).sorted().map(directory::resolve).toList();
    }

    private static long baseOffset(Path file) {
        return Long.parseLong(file.getFileName().toString().replace(SUFFIX, ""));
    }
}
