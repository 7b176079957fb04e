// Runs one case with KafkaJS, and prints the result of each send as JSON. Arguments: BOOTSTRAP CASE. The topic has the case's name.
import { createRequire } from 'node:module'
import net from 'node:net'

// Unlike an import, this looks in NODE_PATH.
const { CompressionTypes, Kafka, logLevel } = createRequire(import.meta.url)('kafkajs')
const [bootstrap, topic] = process.argv.slice(2)
const PRODUCE = 0
const DAY_MS = 86_400_000

let losesResponse = false

// With losesResponse, the connection of the next Produce request breaks when the response arrives.
function socketFactory({ host, port, onConnect }) {
  const socket = net.connect({ host, port }, onConnect)
  const write = socket.write.bind(socket)
  socket.write = (request, ...rest) => {
    if (losesResponse && request.readInt16BE(4) === PRODUCE) {
      losesResponse = false
      socket.removeAllListeners('data').once('data', () => socket.destroy(new Error('the response is lost')))
    }
    return write(request, ...rest)
  }
  return socket
}

const kafka = new Kafka({ clientId: 'shop', brokers: [bootstrap], logLevel: logLevel.NOTHING, socketFactory })
const producer = kafka.producer({ idempotent: true, maxInFlightRequests: 1 })
const results = []

async function send(messages, compression) {
  results.push(await producer.send({ topic, messages, compression }).then(() => 'NONE', (error) => error.type ?? String(error)))
}

// Sends 10 times, with 1 to `most` messages, and loses the response to the fourth request.
async function loseResponse(most, more = () => ({})) {
  for (let number = 0; number < 10; number++) {
    losesResponse = number === 3
    await send(Array.from({ length: 1 + (number % most) }, (_, at) => ({ value: `${number}.${at}`, ...more(number) })))
  }
}

const CASES = {
  async typed() {
    for (const compression of [CompressionTypes.None, CompressionTypes.GZIP]) {
      await send([{ value: new Uint8Array([1, 2, 3]) }], compression)
    }
    await send(Array.from({ length: 50 }, () => ({ value: Buffer.from([1, 2, 3]) })))
  },
  mixed: () => send([{ value: 'old', timestamp: Date.now() - 10 * DAY_MS }, { value: 'fresh' }, { value: 'fresh' }]),
  expired: () => send([{ value: 'old', timestamp: Date.now() - 10 * DAY_MS }]),
  single: () => loseResponse(1),
  several: () => loseResponse(5),
  keyed: () => loseResponse(5, (number) => ({ key: String(number) })),
  backwards: () => loseResponse(1, (number) => ({ timestamp: Date.now() - number * 600_000 }))
}

await producer.connect()
await CASES[topic]()
await producer.disconnect()
console.log(JSON.stringify(results))
