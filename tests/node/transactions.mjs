// Transactions with the default settings of kafkajs. Numbers from 100 are aborted.
import kafkajs from 'kafkajs'
import { admin, createTopic, numberOf, produce, range, sorted, valueOf } from './clients.mjs'
import { equal, until } from './report.mjs'

const NAME = 'transactions'
const INPUT = 'transactions-input'
// The log would go to standard output, which has the reports.
const kafka = new kafkajs.Kafka({ brokers: [process.env.MATRIX_BOOTSTRAP], logLevel: kafkajs.logLevel.NOTHING })

async function connect() {
  const producer = kafka.producer({ transactionalId: NAME })
  await producer.connect()
  return producer
}

// Begins a transaction with ten numbers in two partitions, and with an offset if there is one.
async function begin(producer, first, offset) {
  const transaction = await producer.transaction()
  await transaction.send({ topic: NAME, messages: range(first, first + 10).map((n) => ({ partition: n % 2, value: valueOf(n) })) })
  if (offset) await transaction.sendOffsets({ consumerGroupId: NAME, topics: [{ topic: INPUT, partitions: [{ partition: 0, offset }] }] })
  return transaction
}

async function read(readUncommitted, count) {
  const numbers = []
  const consumer = kafka.consumer({ groupId: `${NAME}-${count}`, readUncommitted })
  await consumer.connect()
  await consumer.subscribe({ topic: NAME, fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => { numbers.push(numberOf(message)) } })
  await until(() => `${count} records are read, have ${numbers}`, () => numbers.length >= count)
  await consumer.disconnect()
  return sorted(numbers)
}

export async function transactions() {
  await createTopic(NAME, 2)
  await createTopic(INPUT, 1)
  await produce(INPUT, 0, 100)
  const producer = await connect()
  await (await begin(producer, 0, '40')).commit()
  await (await begin(producer, 100, '70')).abort()
  await (await begin(producer, 10)).commit()
  const fenced = await begin(producer, 110)
  const successor = await connect()
  const last = await begin(successor, 20)
  equal(await fenced.commit().catch((error) => error.type), 'INVALID_PRODUCER_EPOCH', 'the commit of a fenced producer')
  await last.commit()
  await Promise.all([producer.disconnect(), successor.disconnect()])
  const [{ partitions }] = await admin.fetchOffsets({ groupId: NAME, topics: [INPUT] })
  equal(partitions[0].offset, '40', 'committed offset')
  const [committed, all] = await Promise.all([read(false, 30), read(true, 50)])
  equal(committed, range(0, 30), 'committed numbers')
  equal(all.slice(30), range(100, 120), 'aborted numbers')
  return '3 commits, an abort and a fenced producer; only committed records and offsets count'
}
