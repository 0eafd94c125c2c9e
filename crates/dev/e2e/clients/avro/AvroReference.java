import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.Writer;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Conversions;
import org.apache.avro.LogicalTypes;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericData;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;

/**
 * Reports what Apache Avro does with each line of a file, as a line of JSON in another file.
 *
 * <p>Arguments: {@code parse|compare|write INPUT OUTPUT}. A line is a schema as a JSON string, or for {@code compare}
 * an array of the reader's and the writer's.
 */
public final class AvroReference {
    private static final ObjectMapper JSON = new ObjectMapper();
    private static final Random RANDOM = new Random(1);
    /** The depth from which a random value takes the shortest way to its end. */
    private static final int DEPTH_MAX = 5;

    /** A value for Avro's writer, and the JSON that Ottla must decode it to. */
    private record Sample(Object datum, Object json) {
        Sample(Object both) {
            this(both, both);
        }
    }

    private AvroReference() {}

    public static void main(String[] args) throws IOException {
        try (Writer out = Files.newBufferedWriter(Path.of(args[2]))) {
            for (String line : Files.readAllLines(Path.of(args[1]))) {
                JsonNode input = JSON.readTree(line);
                Map<String, Object> result = switch (args[0]) {
                    case "parse" -> parse(input);
                    case "compare" -> compare(schema(input.get(0)), schema(input.get(1)));
                    case "write" -> write(schema(input));
                    default -> throw new IllegalArgumentException(args[0]);
                };
                out.write(JSON.writeValueAsString(result) + "\n");
            }
        }
    }

    private static Schema schema(JsonNode text) {
        return new Schema.Parser().parse(text.textValue());
    }

    private static Map<String, Object> parse(JsonNode text) {
        try {
            return Map.of("text", schema(text).toString());
        } catch (RuntimeException error) {
            return Map.of("error", error.toString());
        }
    }

    private static Map<String, Object> compare(Schema reader, Schema writer) {
        try {
            var result = SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getResult();
            return Map.of(
                    "verdict", result.getCompatibility(),
                    "rules", result.getIncompatibilities().stream().map(it -> it.getType()).distinct().toList());
        } catch (AvroRuntimeException error) {
            return Map.of("error", error.toString());
        }
    }

    /** Writes a random value in the binary encoding, without and with sized blocks, and in Avro's JSON. */
    private static Map<String, Object> write(Schema schema) throws IOException {
        Sample sample = sample(schema, 0);
        var plain = new ByteArrayOutputStream();
        var blocks = new ByteArrayOutputStream();
        var json = new ByteArrayOutputStream();
        var factory = new EncoderFactory().configureBlockSize(64);
        for (Encoder encoder : List.of(
                factory.binaryEncoder(plain, null),
                factory.blockingBinaryEncoder(blocks, null),
                factory.jsonEncoder(schema, json))) {
            new GenericDatumWriter<Object>(schema).write(sample.datum(), encoder);
            encoder.flush();
        }
        Map<String, Object> result = new LinkedHashMap<>();
        result.put("plain", plain.toByteArray());
        result.put("blocks", blocks.toByteArray());
        result.put("avro_json", json.toString(StandardCharsets.UTF_8));
        result.put("value", sample.json());
        return result;
    }

    private static Sample sample(Schema schema, int depth) {
        int items = depth < DEPTH_MAX ? RANDOM.nextInt(4) : 0;
        return switch (schema.getType()) {
            case NULL -> new Sample(null);
            case BOOLEAN -> new Sample(RANDOM.nextBoolean());
            case INT -> new Sample(RANDOM.nextInt() >> RANDOM.nextInt(32));
            case LONG -> new Sample(RANDOM.nextLong() >> RANDOM.nextInt(64));
            case FLOAT -> new Sample(items == 1 ? Float.NaN : RANDOM.nextInt(-99_999, 99_999) / 100f);
            case DOUBLE -> new Sample(items == 1 ? Double.NEGATIVE_INFINITY : Math.pow(RANDOM.nextGaussian(), 41));
            case STRING -> new Sample("a\"\n\u00e9\u20ac\ud83d\ude00".repeat(items * items));
            case BYTES, FIXED -> binary(schema, items);
            case ENUM -> {
                String symbol = pick(schema.getEnumSymbols());
                yield new Sample(new GenericData.EnumSymbol(schema, symbol), symbol);
            }
            case UNION -> sample(depth >= DEPTH_MAX && schema.isNullable()
                    ? Schema.create(Schema.Type.NULL)
                    : pick(schema.getTypes()), depth);
            case ARRAY -> {
                List<Sample> samples = new ArrayList<>();
                while (samples.size() < items) {
                    samples.add(sample(schema.getElementType(), depth + 1));
                }
                yield new Sample(
                        samples.stream().map(Sample::datum).toList(), samples.stream().map(Sample::json).toList());
            }
            case MAP -> {
                Map<String, Object> datum = new LinkedHashMap<>();
                Map<String, Object> json = new LinkedHashMap<>();
                for (int index = 0; index < items; index++) {
                    Sample value = sample(schema.getValueType(), depth + 1);
                    datum.put("key " + index, value.datum());
                    json.put("key " + index, value.json());
                }
                yield new Sample(datum, json);
            }
            case RECORD -> {
                var datum = new GenericData.Record(schema);
                Map<String, Object> json = new LinkedHashMap<>();
                for (Schema.Field field : schema.getFields()) {
                    Sample value = sample(field.schema(), depth + 1);
                    datum.put(field.pos(), value.datum());
                    json.put(field.name(), value.json());
                }
                yield new Sample(datum, json);
            }
        };
    }

    private static Sample binary(Schema schema, int length) {
        boolean isFixed = schema.getType() == Schema.Type.FIXED;
        if (schema.getLogicalType() instanceof LogicalTypes.Decimal type) {
            var unscaled = new BigInteger(RANDOM.nextInt(type.getPrecision() * 3 + 1), RANDOM);
            var value = new BigDecimal(RANDOM.nextBoolean() ? unscaled : unscaled.negate(), type.getScale());
            var conversion = new Conversions.DecimalConversion();
            Object datum = isFixed ? conversion.toFixed(value, schema, type) : conversion.toBytes(value, schema, type);
            return new Sample(datum, value.toPlainString());
        }
        byte[] bytes = new byte[isFixed ? schema.getFixedSize() : length * 30];
        RANDOM.nextBytes(bytes);
        Object datum = isFixed ? new GenericData.Fixed(schema, bytes) : ByteBuffer.wrap(bytes);
        return new Sample(datum, new String(bytes, StandardCharsets.ISO_8859_1));
    }

    private static <T> T pick(List<T> choices) {
        return choices.get(RANDOM.nextInt(choices.size()));
    }
}
