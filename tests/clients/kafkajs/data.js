// Checks of producing and consuming.
'use strict'

const {
  IS_DISTURBED, Skip, compressible, equal, expect, incompressible, numbered, sleep, verify,
} = require('./report')

const KIB = 1024
const PARKED_MS = 3000

const codecs = { none: 'None', gzip: 'GZIP', snappy: 'Snappy', lz4: 'LZ4', zstd: 'ZSTD' }

module.exports = broker => {
  const checks = {
    create: () => create(broker),
    'acks-all': () => acks(broker, 'all', -1),
    'acks-1': () => acks(broker, '1', 1),
    'acks-0': () => acks(broker, '0', 0),
    idempotence: () => idempotence(broker),
    content: () => content(broker),
    partitions: () => partitions(broker),
    'many-records': () => manyRecords(broker),
    'large-record': () => largeRecord(broker),
    'from-start': () => fromStart(broker),
    compacted: () => compacted(broker),
    'from-end': () => fromEnd(broker),
    'from-timestamp': () => fromTimestamp(broker, 'none'),
    'from-timestamp-gzip': () => fromTimestamp(broker, 'gzip'),
    'offset-out-of-range': () => offsetOutOfRange(broker),
  }
  for (const codec of Object.keys(codecs)) {
    checks[`codec-${codec}`] = () => codecCheck(broker, codec)
  }
  return checks
}

async function create(broker) {
  const topic = await broker.create('create', 3)
  expect((await broker.admin.listTopics()).includes(topic), 'not listed')
}

async function acks(broker, name, acks) {
  const topic = await broker.create(`acks-${name}`)
  const records = numbered(100)
  const acknowledged = await broker.produce(topic, records, { acks })
  equal(acknowledged, acks === 0 ? {} : { 0: 0 }, 'acknowledged offsets')
  verify(await broker.read(topic, 100), records)
}

/** A hundred calls at once. Which of those that wait goes first is up to kafkajs. */
async function idempotence(broker) {
  const topic = await broker.create('idempotence')
  const records = numbered(1000)
  const producer = await broker.producer({ idempotent: true, maxInFlightRequests: 5 })
  const parts = Array.from({ length: 100 }, (_, i) => records.slice(10 * i, 10 * i + 10))
  const sends = parts.map(messages => producer.send({ topic, messages }))
  const bases = (await Promise.all(sends)).map(answer => Number(answer[0].baseOffset))
  await producer.disconnect()
  const ascending = [...bases].sort((a, b) => a - b)
  equal(ascending, bases.map((_, index) => 10 * index), 'acknowledged offsets, sorted')
  const stored = ascending.map(base => parts[bases.indexOf(base)])
  verify(await broker.read(topic, 1000), stored.flat())
}

async function codecCheck(broker, codec) {
  const topic = await broker.create(`codec-${codec}`)
  const records = Array.from({ length: 50 }, (_, i) =>
    ({ partition: 0, key: Buffer.from(`k${i}`), value: compressible(2 * KIB) }))
  await broker.produce(topic, records, { codec: codecs[codec] })
  if (codec !== 'none') {
    // Above the default max.message.bytes unless the client compressed it.
    const big = { partition: 0, key: Buffer.from('big'), value: compressible(2 * KIB * KIB) }
    await broker.produce(topic, [big], { codec: codecs[codec] })
    records.push(big)
  }
  verify(await broker.read(topic, records.length), records)
}

async function content(broker) {
  const topic = await broker.create('content')
  const every = Buffer.from(Array.from({ length: 256 }, (_, i) => i))
  const bytes = text => (text === null ? null : Buffer.from(text))
  const record = (key, value, headers = {}) =>
    ({ partition: 0, key: bytes(key), value: bytes(value), headers })
  const records = [
    record('key', 'value', {
      a: ['1', '2'], empty: '', 'schl\u00fcssel': Buffer.from([0, 255]),
    }),
    record(null, 'null key'),
    record('', 'empty key'),
    record('null value', null),
    record('empty value', ''),
    record(null, null, { only: 'header' }),
    record(every, every),
    record('\u0448\u043b\u044e\u0437', '\u{1f30a}'),
  ]
  await broker.produce(topic, records)
  verify(await broker.read(topic, records.length), records)
  const nullHeader = record('key', 'value', { null: null })
  const refused = await broker.produce(topic, [nullHeader]).catch(error => error)
  expect(/Received null/.test(refused.message), `a null header: ${refused.message}`)
  throw new Skip('all shown but a null header: kafkajs takes the length of its bytes before it ' +
    'asks whether there are any, a TypeError (src/protocol/recordBatch/record/v0)')
}

async function partitions(broker) {
  const topic = await broker.create('partitions', 3)
  const records = [0, 1, 2].flatMap(partition => numbered(100 + partition, partition))
  await broker.produce(topic, records)
  verify(await broker.read(topic, records.length), records)
}

async function manyRecords(broker) {
  const topic = await broker.create('many-records', 3)
  const records = numbered(20_000).map((record, i) => ({ ...record, partition: i % 3 }))
  await broker.produce(topic, records)
  verify(await broker.read(topic, records.length), records)
}

/** kafkajs has no bound of its own on what it sends. */
async function largeRecord(broker) {
  const size = Number(process.env.LARGE_RECORD_BYTES)
  expect(size > 0, 'LARGE_RECORD_BYTES is not set')
  const topic = await broker.create('large-record', 1, { 'max.message.bytes': String(2 * size) })
  const records = [
    { partition: 0, key: Buffer.from('large'), value: incompressible(size) },
    { partition: 0, key: Buffer.from('small'), value: Buffer.from('after') },
  ]
  await broker.produce(topic, records)
  verify(await broker.read(topic, 2), records)
}

async function fromStart(broker) {
  const topic = await broker.create('from-start')
  const records = [...numbered(10, 0, 'first'), ...numbered(10, 0, 'second')]
  await broker.produce(topic, records.slice(0, 10))
  await broker.produce(topic, records.slice(10))
  verify(await broker.read(topic, 20), records)
  verify(await broker.read(topic, 7, 13), records.slice(13), 13)
  return 'by a group of its own: kafkajs cannot be assigned partitions'
}

// Reads the topic that compacted.py has written.
async function compacted(broker) {
  const numbersIn = variable => process.env[variable].split(',').map(Number)
  await Promise.all(numbersIn('COMPACTED_STARTS').map(async start => {
    const kept = numbersIn('COMPACTED_OFFSETS').filter(offset => offset >= start)
    const read = await broker.read(process.env.COMPACTED_TOPIC, kept.length, start)
    const found = read.map(record => `${record.offset}: ${record.value}`)
    equal(found.join(), kept.map(offset => `${offset}: value ${offset}`).join(), `from ${start}`)
  }))
}

async function fromEnd(broker) {
  const topic = await broker.create('from-end')
  await broker.produce(topic, numbered(10, 0, 'before'))
  const reader = await broker.reader(topic, { fromBeginning: false, maxWaitTimeInMs: PARKED_MS })
  try {
    // By now a fetch is parked at the broker.
    await sleep(500)
    equal(reader.records.length, 0, 'records before the end')
    const after = numbered(10, 0, 'after')
    await broker.produce(topic, after)
    const produced = performance.now()
    const read = await reader.take(10)
    const waitedMs = performance.now() - produced
    verify(read, after, 10)
    const isPrompt = waitedMs < PARKED_MS / 2
    expect(isPrompt || IS_DISTURBED, `the parked fetch slept on for ${Math.round(waitedMs)} ms`)
  } finally {
    await reader.close()
  }
}

async function fromTimestamp(broker, codec) {
  const topic = await broker.create(`from-timestamp-${codec}`)
  const base = Date.now() - 60_000
  const records = numbered(20).map((record, i) =>
    ({ ...record, timestamp: String(base + 1000 * i) }))
  await broker.produce(topic, records.slice(0, 10), { codec: codecs[codec] })
  await broker.produce(topic, records.slice(10), { codec: codecs[codec] })
  // Where no record is that late kafkajs answers with the end.
  for (const [age, offset] of [[-1, 0], [7000, 7], [12_500, 13], [19_001, 20]]) {
    const found = await broker.admin.fetchTopicOffsetsByTimestamp(topic, base + age)
    equal(Number(found[0].offset), offset, `offset for base+${age}`)
  }
  verify(await broker.read(topic, 13, 7), records.slice(7), 7)
}

/** kafkajs reports no error here: it goes where a group without offsets begins. */
async function offsetOutOfRange(broker) {
  const topic = await broker.create('offset-out-of-range')
  await broker.produce(topic, numbered(5))
  verify(await broker.read(topic, 5, 1000), numbered(5))
}
