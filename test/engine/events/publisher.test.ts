import { beforeEach, expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { EventPublisher } from '../../../src/engine/events/publisher.ts'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { Definition, writeDefinition } from '../../../src/model/task/definition.ts'
import { Run, TaskRecord } from '../../../src/model/task/record.ts'
import { type EventBatch, readBatch } from '../../../src/model/wire/events.ts'
import { TOPIC_BYTES_MAX } from '../../../src/ports/network.ts'
import { CALLER } from '../../support/tasks.ts'

let clock: VirtualClock
let eventPublisher: EventPublisher
let sent: Array<EventBatch & { readonly sentAt: number; readonly bytes: number }>
let areWatched: boolean

beforeEach(() => {
  clock = new VirtualClock()
  sent = []
  areWatched = false
  let isStirred = false
  eventPublisher = new EventPublisher({
    clock,
    self: () => ({ node: 'n', start: 'ab' }),
    send: (topic, text) => {
      expect(readBatch(text).topic).toBe(topic)
      sent.push({ ...readBatch(text), sentAt: clock.monotonic(), bytes: Buffer.byteLength(text) })
    },
    taskOf: () => undefined,
    runsAreWatched: are => {
      areWatched = are
    },
    requestTurnEnd: () => {
      if (isStirred) return
      isStirred = true
      clock.defer(() => {
        isStirred = false
        eventPublisher.flush()
      })
    },
  })
})

function recordOf(name: string, tags: readonly string[] = []): TaskRecord {
  const out = new ByteWriter()
  const policyText = tags.length === 0 ? '' : JSON.stringify({ tags })
  writeDefinition(
    out,
    {
      ...{ id: `of-${name}`, isGenerated: false, ifAbsent: false, keyTtlMs: 0, name, madeAt: 1 },
      ...{ schedule: { kind: 'at', at: 5 }, policyText, payload: undefined },
    },
    CALLER,
    1,
  )
  const bytes = out.take()
  return new TaskRecord(`of-${name}`, 0, 1, true, new Definition(new ByteReader(bytes), bytes.length))
}

/** Starts `count` attempts in one turn. */
function start(record: TaskRecord, count = 1): void {
  for (let i = 0; i < count; i++)
    if (eventPublisher.wants(record.definition.name)) eventPublisher.started(record, new Run(i, false))
}

const numbers = () => sent.map(({ first, events }) => [first, events.length])

test('run events are produced only while they have a subscriber', () => {
  expect(eventPublisher.wants('mail')).toBe(false)
  eventPublisher.setSubscribed('events', true)
  expect([areWatched, eventPublisher.wants('mail')]).toEqual([false, false])
  eventPublisher.setSubscribed('runs/mail', true)
  expect([areWatched, eventPublisher.wants('mail'), eventPublisher.wants('other')]).toEqual([
    true,
    true,
    false,
  ])
  eventPublisher.setSubscribed('runs/mail', false)
  expect(areWatched).toBe(false)
  expect(eventPublisher.wants('mail')).toBe(false)
})

test('sends the first event immediately, then about twenty batches per second', async () => {
  eventPublisher.setSubscribed('runs', true)
  const mail = recordOf('mail', ['eu'])
  start(mail)
  await clock.advanceBy(1)
  expect(sent).toHaveLength(1)
  expect(sent[0]?.events).toEqual([
    {
      ...{ type: 'start', task: 'of-mail', name: 'mail', tags: ['eu'], run: 'of-mail@0', node: 'n' },
      ...{ scheduledAt: 0, attempt: 0, at: expect.any(Number) },
    },
  ])
  for (let ms = 0; ms < 1000; ms += 2) {
    start(mail)
    await clock.advanceBy(2)
  }
  expect(sent.length).toBeGreaterThanOrEqual(19)
  expect(sent.length).toBeLessThanOrEqual(22)
  await clock.advanceBy(100)
  expect(sent.reduce((sum, { events }) => sum + events.length, 0)).toBe(501)
})

test('drops excess events and reveals the gap in the sequence numbers, even if no event follows', async () => {
  eventPublisher.setSubscribed('runs', true)
  start(recordOf('mail'), 10_000)
  await clock.advanceBy(200)
  const [all, rest] = sent
  expect(all?.events.length).toBeGreaterThan(100)
  expect(all?.bytes).toBeLessThan(TOPIC_BYTES_MAX)
  expect([rest?.first, rest?.events.length, sent.length]).toEqual([10_000, 0, 2])
  start(recordOf('mail'))
  await clock.advanceBy(200)
  expect(numbers().at(-1)).toEqual([10_000, 1])
})

test('a busy handler does not cause drops for subscribers of another handler', async () => {
  eventPublisher.setSubscribed('runs', true)
  eventPublisher.setSubscribed('runs/mail', true)
  start(recordOf('bulk'), 5000)
  start(recordOf('mail'), 3)
  await clock.advanceBy(200)
  const ofMail = sent.filter(({ topic }) => topic === 'runs/mail')
  expect(ofMail.map(({ first, events }) => [first, events.length])).toEqual([[0, 3]])
  // On the `runs` topic, dropped events also consume sequence numbers.
  expect(sent.filter(({ topic }) => topic === 'runs').at(-1)?.first).toBe(5003)
})

test('a period without subscribers leaves a gap in the sequence numbers', async () => {
  eventPublisher.setSubscribed('runs', true)
  start(recordOf('mail'))
  await clock.advanceBy(100)
  eventPublisher.setSubscribed('runs', false)
  eventPublisher.setSubscribed('runs', true)
  eventPublisher.setSubscribed('runs', true)
  start(recordOf('mail'))
  await clock.advanceBy(100)
  expect(numbers()).toEqual([
    [0, 1],
    [2, 1],
  ])
})

test('a topic sends heartbeats only while it has a subscriber', async () => {
  await clock.advanceBy(60_000)
  expect(sent).toEqual([])
  eventPublisher.setSubscribed('runs', true)
  await clock.advanceBy(1)
  start(recordOf('mail'))
  await clock.advanceBy(1)
  expect(numbers()).toEqual([
    [0, 0],
    [0, 1],
  ])
  await clock.advanceBy(5000)
  expect(numbers().slice(2)).toEqual([[1, 0]])
  eventPublisher.setSubscribed('runs', false)
  await clock.advanceBy(60_000)
  expect(sent).toHaveLength(3)
})
