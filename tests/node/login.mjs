// Connects with credentials, produces a record and consumes it in a group. tests/README.md describes input and output.
import { readFileSync } from 'node:fs'
import kafkajs from 'kafkajs'

const read = (file) => file && readFileSync(file, 'utf8')

async function run({ name, bootstrap, topic, ca, certificate, mechanism, user, password, token_file: tokenFile }) {
  const kafka = new kafkajs.Kafka({
    brokers: [bootstrap],
    logLevel: kafkajs.logLevel.NOTHING,
    ssl: ca && { ca: read(ca), cert: read(certificate), key: read(certificate) },
    sasl: mechanism && {
      mechanism: mechanism.toLowerCase(),
      username: user,
      password,
      oauthBearerProvider: async () => ({ value: read(tokenFile) })
    }
  })
  const producer = kafka.producer()
  await producer.connect()
  await producer.send({ topic, messages: [{ value: name }] })
  const consumer = kafka.consumer({ groupId: topic })
  await consumer.subscribe({ topic, fromBeginning: true })
  let consumed
  await new Promise((resolve, reject) => {
    consumer.on(consumer.events.COMMIT_OFFSETS, resolve)
    consumer.on(consumer.events.CRASH, ({ payload }) => reject(payload.error))
    consumer.run({ eachMessage: async ({ message }) => { consumed = String(message.value) } }).catch(reject)
  })
  return consumed
}

async function report(attempt) {
  const outcome = await run(attempt).then((consumed) => ({ consumed }), (error) => ({ error: String(error) }))
  await new Promise((resolve) => process.stdout.write(`${JSON.stringify({ name: attempt.name, ...outcome })}\n`, resolve))
}

await Promise.all(JSON.parse(readFileSync(0, 'utf8')).map(report))
process.exit(0)
