// The commands of README.md for the two JavaScript libraries, with KafkaJS as the Kafka client.

const { readFileSync } = require("node:fs");
const { Kafka, Partitioners, logLevel } = require("kafkajs");

/** @typedef {"avro" | "protobuf" | "json"} Format */
/** @typedef {{client: string, quantity: number, tags: Record<string, string>, customer: {name: string}}} Order */
/**
 * @typedef {object} Library
 * @property {(format: Format, order: Order) => Promise<Buffer>} encode Registers the schemas first.
 * @property {(format: Format, value: Buffer) => Promise<unknown>} decode
 * @property {() => Promise<void>} api
 */

/** @type {Format[]} */
const FORMATS = ["avro", "protobuf", "json"];
const EXTENSIONS = { avro: "avsc", protobuf: "proto", json: "json" };
const [bootstrap, url, command, argument] = process.argv.slice(2);

/**
 * Returns the texts of a format's two schemas, and the reference from the order to the customer.
 * @param {Format} format
 */
function schemas(format) {
  const subject = `customer.${EXTENSIONS[format]}`;
  return {
    customer: readFileSync(`schemas/${subject}`, "utf8"),
    order: readFileSync(`schemas/order.${EXTENSIONS[format]}`, "utf8"),
    reference: { name: format === "avro" ? "shop.Customer" : subject, subject, version: 1 },
  };
}

/**
 * Returns an Avro record with one field.
 * @param {string} type
 */
function parcel(type) {
  return JSON.stringify({ type: "record", name: "Parcel", namespace: "post", fields: [{ name: "weight", type }] });
}

/**
 * @param {Kafka} kafka
 * @param {Library} library
 */
async function write(kafka, library) {
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  await producer.connect();
  const order = { client: argument, quantity: 3, tags: { gift: "yes" }, customer: { name: "Zoë" } };
  for (const format of FORMATS) {
    await producer.send({ topic: `orders-${format}`, messages: [{ value: await library.encode(format, order) }] });
  }
  await producer.disconnect();
}

/**
 * @param {Kafka} kafka
 * @param {Library} library
 */
async function read(kafka, library) {
  const consumer = kafka.consumer({ groupId: `reader-${process.pid}`, maxWaitTimeInMs: 100 });
  await consumer.subscribe({ topics: FORMATS.map((format) => `orders-${format}`), fromBeginning: true });
  /** @type {[Format, Buffer][]} */
  const records = [];
  await new Promise((resolve, reject) => {
    /** @type {import("kafkajs").EachMessageHandler} */
    const eachMessage = async ({ topic, message }) => {
      records.push([/** @type {Format} */ (topic.replace("orders-", "")), message.value ?? Buffer.alloc(0)]);
      if (records.length === FORMATS.length * Number(argument)) resolve(undefined);
    };
    consumer.run({ eachMessage }).catch(reject);
  });
  await consumer.disconnect();
  for (const [format, value] of records) {
    console.log(format, JSON.stringify(await library.decode(format, value)));
  }
}

/**
 * Runs the command of the arguments. A rejected promise ends the process with an error.
 * @param {Library} library
 */
async function run(library) {
  const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING });
  if (command === "write") await write(kafka, library);
  else if (command === "read") await read(kafka, library);
  else if (command === "api") await library.api();
  else throw new Error(`unknown command ${command}`);
}

module.exports = { parcel, run, schemas, url };
