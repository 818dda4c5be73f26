'use strict'
// The steps of transaction_checks.py.

const { IS_DISTURBED, equal, fails } = require('./report')

async function write(producer, topic, value, offset) {
  const transaction = await producer.transaction()
  await transaction.send({ topic, messages: [{ value }] })
  if (offset) {
    const topics = [{ topic, partitions: [{ partition: 0, offset }] }]
    await transaction.sendOffsets({ consumerGroupId: topic, topics })
  }
  return transaction
}

async function transactions(broker) {
  const topic = await broker.create('transactions')
  const options = { transactionalId: topic, idempotent: true, maxInFlightRequests: 1 }
  const first = await broker.producer(options)
  await (await write(first, topic, 'first', '1')).commit()
  await (await write(first, topic, 'aborted', '2')).abort()
  const fenced = await write(first, topic, 'fenced', '3')
  const second = await broker.producer(options)
  await (await write(second, topic, 'last')).commit()
  await fails(() => fenced.commit(), 'INVALID_PRODUCER_EPOCH', 'fenced')
  await Promise.all([first.disconnect(), second.disconnect()])
  const read = await broker.read(topic, 2)
  equal(read.map(it => `${it.value}`), ['first', 'last'], 'committed records')
  if (!IS_DISTURBED) equal(read.map(it => it.offset), ['0', '6'], 'their offsets')
  equal((await broker.committed(topic, topic)).offset, 1, 'committed offset')
}

module.exports = broker => ({ transactions: () => transactions(broker) })
