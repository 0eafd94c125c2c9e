import java.io.IOException;
import java.util.Map;
import org.apache.avro.generic.GenericDatumReader;
import org.apache.avro.generic.GenericRecord;
import org.apache.avro.io.BinaryDecoder;
import org.apache.avro.io.DecoderFactory;
import org.apache.kafka.connect.data.Schema;
import org.apache.kafka.connect.data.SchemaAndValue;
import org.apache.kafka.connect.data.SchemaBuilder;
import org.apache.kafka.connect.data.Struct;
import org.apache.kafka.connect.errors.DataException;
import org.apache.kafka.connect.storage.Converter;

/**
 * Decodes the benchmark's records of strings and longs with Apache Avro. It stands in for Confluent's converter, which
 * is not on Maven Central, and takes the schema from its config instead of a registry.
 */
public final class AvroConverter implements Converter {
    private static final int PREFIX_BYTES = 5;

    private GenericDatumReader<GenericRecord> reader;
    private BinaryDecoder decoder;
    private GenericRecord record;
    private Schema schema;

    @Override
    public void configure(Map<String, ?> configs, boolean isKey) {
        var avro = new org.apache.avro.Schema.Parser().parse(configs.get("schema").toString());
        var fields = SchemaBuilder.struct();
        for (var field : avro.getFields()) {
            boolean isLong = field.schema().getType() == org.apache.avro.Schema.Type.LONG;
            fields.field(field.name(), isLong ? Schema.INT64_SCHEMA : Schema.STRING_SCHEMA);
        }
        reader = new GenericDatumReader<>(avro);
        schema = fields.build();
    }

    @Override
    public SchemaAndValue toConnectData(String topic, byte[] value) {
        decoder = DecoderFactory.get().binaryDecoder(value, PREFIX_BYTES, value.length - PREFIX_BYTES, decoder);
        try {
            record = reader.read(record, decoder);
        } catch (IOException cause) {
            throw new DataException(cause);
        }
        var struct = new Struct(schema);
        for (var field : schema.fields()) {
            Object datum = record.get(field.index());
            struct.put(field, datum instanceof Long ? datum : datum.toString());
        }
        return new SchemaAndValue(schema, struct);
    }

    @Override
    public byte[] fromConnectData(String topic, Schema ofValue, Object value) {
        throw new UnsupportedOperationException("this converter is only for sinks");
    }
}
