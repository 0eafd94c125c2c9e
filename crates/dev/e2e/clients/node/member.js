// A group member on KafkaJS. ../pauses/README.md describes the arguments and the events.
const { writeSync } = require('node:fs')
const { Kafka, logLevel } = require('kafkajs')

const [bootstrap, groupId, topic, name] = process.argv.slice(2)
const print = event => writeSync(1, `${name} ${event}\n`)

async function main() {
  const kafka = new Kafka({ clientId: name, brokers: bootstrap.split(','), logLevel: logLevel.NOTHING })
  const consumer = kafka.consumer({ groupId, heartbeatInterval: 300, maxWaitTimeInMs: 300 })
  consumer.on(consumer.events.CRASH, ({ payload }) => print(`error ${payload.error}`))
  await consumer.connect()
  await consumer.subscribe({ topics: [topic] })
  await consumer.run({
    eachMessage: async ({ partition, message }) => print(`read ${topic}:${partition} ${message.offset} ${message.value}`),
  })
}

main().catch(error => {
  console.error(error)
  process.exit(1)
})
