// The registry client of KafkaJS, which parses the .proto text that the registry prints.
// README.md describes the commands.

const { equal, rejects } = require("node:assert/strict");
const { COMPATIBILITY, SchemaRegistry, SchemaType } = require("@kafkajs/confluent-schema-registry");
const { parcel, run, schemas, url } = require("./program.js");

const TYPES = /** @type {const} */ ({ avro: SchemaType.AVRO, protobuf: SchemaType.PROTOBUF, json: SchemaType.JSON });

/** Returns a client with an empty cache. */
function connect() {
  return new SchemaRegistry({ host: url });
}

/** @type {import("./program.js").Library["encode"]} */
async function encode(format, value) {
  const { customer, order, reference } = schemas(format);
  const type = TYPES[format];
  await connect().register({ type, schema: customer }, { subject: reference.subject });
  const subject = `orders-${format}-value`;
  const { id } = await connect().register({ type, schema: order, references: [reference] }, { subject });
  const encoded = await connect().encode(id, value);
  // This library omits the index of a Protobuf message, which the others require. It skips one when it reads.
  return format === "protobuf" ? Buffer.concat([encoded.subarray(0, 5), Buffer.of(0), encoded.subarray(5)]) : encoded;
}

async function api() {
  const subject = "post.Parcel";
  const [first, second] = ["int", "long"].map((type) => ({ type: TYPES.avro, schema: parcel(type) }));
  // For a new subject, the library also sets the compatibility level.
  equal((await connect().register(first, { compatibility: COMPATIBILITY.FORWARD })).id, 1);
  await rejects(connect().register(second, { compatibility: COMPATIBILITY.FULL }), /FORWARD/);
  await rejects(connect().register(second, { compatibility: COMPATIBILITY.FORWARD }), /weight/);
  equal((await connect().register(second, { subject: "other" })).id, 2);
  equal(await connect().getLatestSchemaId(subject), 1);
  equal(await connect().getRegistryId("other", 1), 2);
  equal(await connect().getRegistryIdBySchema(subject, first), 1);
  await rejects(connect().getRegistryIdBySchema(subject, second), /Schema not found/);
}

run({ encode, decode: (_, value) => connect().decode(value), api });
