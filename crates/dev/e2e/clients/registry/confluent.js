// Confluent's JavaScript client and its serializers. README.md describes the commands.

const { deepEqual, equal, rejects } = require("node:assert/strict");
const { createMutableRegistry, fromJson } = require("@bufbuild/protobuf");
const sr = require("@confluentinc/schemaregistry");
const { parcel, run, schemas, url } = require("./program.js");

const VALUE = sr.SerdeType.VALUE;

/** Returns a client with an empty cache. */
function connect() {
  return new sr.SchemaRegistryClient({ baseURLs: [url] });
}

/** @type {import("./program.js").Library["encode"]} */
async function encode(format, value) {
  const [client, topic, schemaType] = [connect(), `orders-${format}`, format.toUpperCase()];
  const { customer, order, reference } = schemas(format);
  await client.register(reference.subject, { schemaType, schema: customer });
  const id = await client.register(`${topic}-value`, { schemaType, schema: order, references: [reference] });
  const latest = { useLatestVersion: true };
  if (format === "avro") return new sr.AvroSerializer(client, VALUE, latest).serialize(topic, value);
  if (format === "json")
    return new sr.JsonSerializer(client, VALUE, { ...latest, validate: true }).serialize(topic, value);

  // The registry's descriptor stands in for generated code. The serializer then registers it in its own encoding.
  const info = await connect().getBySubjectAndId(`${topic}-value`, id, "serialized");
  const [message] = (await new sr.ProtobufDeserializer(connect(), VALUE, {}).toFileDesc(connect(), info)).messages;
  const config = { autoRegisterSchemas: true, registry: createMutableRegistry(message) };
  return new sr.ProtobufSerializer(connect(), VALUE, config).serialize(topic, fromJson(message, value));
}

/** @type {import("./program.js").Library["decode"]} */
async function decode(format, value) {
  const deserializers = {
    avro: new sr.AvroDeserializer(connect(), VALUE, {}),
    protobuf: new sr.ProtobufDeserializer(connect(), VALUE, {}),
    json: new sr.JsonDeserializer(connect(), VALUE, { validate: true }),
  };
  const order = await deserializers[format].deserialize(`orders-${format}`, value);
  return JSON.parse(JSON.stringify(order, (key, member) => (key === "$typeName" ? undefined : member)));
}

async function api() {
  // Some calls of this library do not escape the subject, so it has no slash.
  const subject = "parcels eu-value";
  const [first, second, other] = ["int", "long", "string"].map((type) => ({ schema: parcel(type) }));
  const { id, guid = "" } = await connect().registerFullResponse(subject, first);
  equal(id, 1);
  equal(await connect().register(subject, { ...second, metadata: { properties: { owner: "billing" } } }), 2);
  equal((await connect().getBySubjectAndId(subject, 1)).schema, first.schema);
  equal((await connect().getByGuid(guid)).schema, first.schema);
  equal(await connect().getId(subject, first), 1);
  equal(await connect().getVersion(subject, first, true), 1);
  equal((await connect().getSchemaMetadata(subject, 1)).id, 1);
  equal((await connect().getLatestSchemaMetadata(subject)).version, 2);
  equal((await connect().getLatestWithMetadata(subject, { owner: "billing" })).id, 2);
  deepEqual(await connect().getAllVersions(subject), [1, 2]);
  deepEqual(await connect().getAllSubjects(), [subject]);

  equal(await connect().testSubjectCompatibility(subject, first), false);
  equal(await connect().testCompatibility(subject, 1, second), true);
  await rejects(connect().register(subject, other), { status: 409, errorCode: 409, message: /weight/ });
  await connect().updateCompatibility(subject, sr.Compatibility.NONE);
  equal(await connect().getCompatibility(subject), sr.Compatibility.NONE);
  equal(await connect().register(subject, other), 3);
  await connect().updateDefaultConfig({ compatibility: sr.Compatibility.FULL });
  equal(await connect().getDefaultCompatibility(), sr.Compatibility.FULL);

  equal(await connect().deleteSubjectVersion(subject, 3), 3);
  deepEqual(await connect().deleteSubject(subject), [1, 2]);
  await rejects(connect().getLatestSchemaMetadata(subject), { status: 404, errorCode: 40401 });
}

run({ encode, decode, api });
