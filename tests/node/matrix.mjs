// kafkajs in the client matrix. The output format is described in tests/README.md.
import { calls } from './admin.mjs'
import { admin, CODECS } from './clients.mjs'
import { capability, exitCode, lacks } from './report.mjs'
import * as scenarios from './scenarios.mjs'
import { transactions } from './transactions.mjs'

await admin.connect()
await capability('create-topic', scenarios.createTopicTwice)
for (const codec of Object.keys(CODECS)) await capability(`produce:${codec}`, () => scenarios.produceCodec(codec))
await capability('idempotent', scenarios.idempotent)
await capability('commit-resume', scenarios.commitResume)
await capability('seek-by-timestamp', scenarios.seekByTimestamp)
await capability('group-rebalance', scenarios.groupRebalance)
await capability('transactions', transactions)
lacks('consumer-protocol')
lacks('share-group')
for (const [name, call] of Object.entries(calls)) await capability(`admin:${name}`, call)
await capability('broker-restart', scenarios.brokerRestart)
await admin.disconnect()
process.exit(exitCode())
