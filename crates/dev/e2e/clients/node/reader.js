// Prints the offset and the value of a topic's first records, with KafkaJS. Arguments: BOOTSTRAP TOPIC COUNT [ISOLATION RACK].
const { Kafka, logLevel } = require('kafkajs')

const [bootstrap, topic, count, isolation, rackId] = process.argv.slice(2)

async function main() {
  const kafka = new Kafka({ brokers: [bootstrap], logLevel: logLevel.NOTHING })
  const options = isolation ? { readUncommitted: isolation === 'read_uncommitted', rackId } : { maxWaitTimeInMs: 100 }
  const consumer = kafka.consumer({ groupId: `${topic}-reader`, ...options })
  await consumer.connect()
  await consumer.subscribe({ topics: [topic], fromBeginning: true })
  let left = Number(count)
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error))
    const eachMessage = async ({ message }) => {
      console.log(`${message.offset} ${message.value}`)
      left -= 1
      if (left === 0) resolve()
    }
    consumer.run({ eachMessage }).catch(reject)
  })
  await consumer.disconnect()
}

main().catch(error => {
  console.error(error)
  process.exit(1)
})
