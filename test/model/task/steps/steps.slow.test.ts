/** Tests the merging and encoding of a run's workflow steps. */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { ByteReader, ByteWriter, tryDecode } from '../../../../src/lib/bytes.ts'
import { keyHashOf } from '../../../../src/model/task/steps/consumed-messages.ts'
import {
  STEP_ENTRY_DEFAULTS,
  STEP_KINDS,
  STEP_STATES,
  type StepEntry,
} from '../../../../src/model/task/steps/entries.ts'
import { nameOfKey, parseStepKey, stepKeyOf } from '../../../../src/model/task/steps/keys.ts'
import { readSteps, Steps } from '../../../../src/model/task/steps/steps.ts'
import {
  decodeRecordedSteps,
  decodeSteps,
  decodeStepUpdate,
  encodeRecordedSteps,
  encodeSteps,
  encodeStepUpdate,
} from '../../../../src/model/wire/steps.ts'
import { definitionOf, recordOf, runOf, runs } from '../../../support/tasks.ts'

const entry: fc.Arbitrary<StepEntry> = fc.record({
  kind: fc.constantFrom(...STEP_KINDS),
  key: fc.constantFrom('a', 'b', 'Grüße#2'),
  state: fc.constantFrom(...STEP_STATES),
  order: fc.nat(3),
  at: fc.constantFrom(0, 5, 1_900_000_000_000, Number.POSITIVE_INFINITY),
  ms: fc.nat(2),
  tries: fc.nat(2),
  undo: fc.boolean(),
  body: fc.uint8Array({ maxLength: 3 }),
})

const steps = fc.record({ generation: fc.nat(1), entries: fc.array(entry, { maxLength: 6 }) })
const plain = steps.map(made => ({ ...made, entries: made.entries.filter(({ kind }) => kind !== 'message') }))
type Made = typeof steps extends fc.Arbitrary<infer T> ? T : never

function stepsOf({ generation, entries }: Made): Steps {
  const made = new Steps()
  made.generation = generation
  for (const each of entries) made.add(each)
  return made
}

function shown(of: Steps): unknown {
  // The compensation flag is omitted, because a step has the same flag on every node.
  const entries = [...of.values()].map(({ undo: _, body, ...rest }) => ({ ...rest, body: [...body] }))
  return [of.generation, of.recordBytes, entries.sort((a, b) => (a.kind + a.key < b.kind + b.key ? -1 : 1))]
}

function merged(...list: readonly Made[]): unknown {
  const into = new Steps()
  for (const each of list) into.merge(stepsOf(each))
  return shown(into)
}

function copyOf(of: Steps, isWhole = true): Steps {
  const out = new ByteWriter()
  of.write(out, isWhole)
  return readSteps(new ByteReader(out.take()))
}

test('merging steps is order-independent and idempotent', () => {
  fc.assert(
    // Messages outlive generations, so they have separate tests below.
    fc.property(plain, plain, plain, (a, b, c) => {
      expect(merged(b, a, c)).toEqual(merged(a, b, c))
      expect(merged(c, b, a, b, c)).toEqual(merged(a, b, c))
    }),
    runs(2000),
  )
})

test('steps round-trip, and a change encodes only new entries', () => {
  fc.assert(
    fc.property(steps, entry, (made, later) => {
      const of = stepsOf(made)
      expect(shown(copyOf(of))).toEqual(shown(of))
      of.markJournaled()
      expect(copyOf(of, false).size).toBe(0)
      const before = copyOf(of)
      of.add(later)
      before.merge(copyOf(of, false))
      expect(shown(before)).toEqual(shown(of))
    }),
    runs(1000),
  )
})

test('step messages round-trip, and damaged bytes throw only CorruptBytes', () => {
  const children = fc.array(fc.uint8Array({ maxLength: 20 }), { maxLength: 3 })
  const message = fc.record({
    now: fc.double({ noNaN: true }),
    number: fc.maxSafeNat(),
    generation: fc.nat(),
    entries: fc.array(entry, { maxLength: 4 }),
    children,
    tried: fc.array(entry, { maxLength: 2 }),
  })
  fc.assert(
    fc.property(message, said => {
      expect(decodeSteps(encodeSteps(said))).toEqual(said)
      const news = { committed: said.number, entries: said.entries }
      expect(decodeStepUpdate(encodeStepUpdate(news))).toEqual(news)
    }),
    runs(500),
  )
  fc.assert(
    fc.property(message, fc.nat(), fc.nat(255), (said, at, byte) => {
      const bytes = encodeSteps(said)
      bytes[at % bytes.length] = byte
      // `readable` catches CorruptBytes and rethrows any other error.
      tryDecode(() => decodeSteps(bytes))
      tryDecode(() => decodeStepUpdate(bytes))
    }),
    runs(2000),
  )
})

describe('workflow messages across restarts', () => {
  /** Encodes the step changes since the previous call. */
  const changeOf = (of: Steps): Uint8Array => {
    const out = new ByteWriter()
    of.write(out, false)
    of.markJournaled()
    return out.take()
  }
  const apply = (into: Steps, change: Uint8Array) => into.merge(readSteps(new ByteReader(change)))
  const untaken = (of: Steps) =>
    [...of.incomingEntries()].flatMap(({ key, state }) => (state === 'open' ? key : [])).sort()
  const send = (to: Steps, key: string) =>
    to.add({
      ...STEP_ENTRY_DEFAULTS,
      kind: 'message',
      key,
      state: 'open',
      order: to.nextOrder,
      body: Buffer.from('1'),
    })
  const take = (of: Steps) => {
    const first = of.firstMessage('x')
    if (first !== undefined) of.add({ ...first, state: 'done' })
    return first?.key
  }

  test('a message consumed across a partition is redelivered to a concurrently restarted run', () => {
    const [here, there] = [new Steps(), new Steps()]
    send(here, 'x#1')
    take(here)
    there.restart(1)
    const [taken, restarted] = [changeOf(here), changeOf(there)]
    apply(here, restarted)
    apply(there, taken)
    expect([untaken(here), untaken(there)]).toEqual([['x#1'], ['x#1']])
  })

  test('three replicas converge for any order of sends, receives and restarts', () => {
    const act = fc.tuple(fc.nat(2), fc.constantFrom('send', 'take', 'restart', 'hear', 'copy'), fc.nat(2))
    fc.assert(
      fc.property(fc.array(act, { maxLength: 40, size: 'max' }), acts => {
        const stores = [0, 1, 2].map(() => ({ steps: new Steps(), log: [] as Uint8Array[] }))
        type Store = (typeof stores)[number]
        // Changes are delivered in causal order.
        const hear = (into: Store, { log }: Store) => {
          for (const change of log.filter(each => !into.log.includes(each))) {
            apply(into.steps, change)
            into.log.push(change)
          }
        }
        const [sent, received] = [new Set<string>(), new Set<string | undefined>()]
        for (const [n, [at, what, from]] of acts.entries()) {
          const [store, other] = [stores[at], stores[from]] as [Store, Store]
          if (what === 'hear') hear(store, other)
          else if (what === 'copy') {
            store.steps.merge(copyOf(other.steps))
            store.log.push(...other.log.filter(each => !store.log.includes(each)))
          } else {
            if (what === 'send' && send(store.steps, `x#${n}`)) sent.add(`x#${n}`)
            else if (what === 'take') received.add(take(store.steps))
            else store.steps.restart(store.steps.generation + 1)
            store.log.push(changeOf(store.steps))
          }
        }
        for (const into of [...stores, ...stores]) for (const other of stores) hear(into, other)
        const [first, ...others] = stores.map(({ steps: each }) => shown(each))
        for (const each of others) expect(each).toEqual(first)
        const left = untaken(stores[0]?.steps as Steps)
        expect([...sent].filter(key => !received.has(key) && !left.includes(key))).toEqual([])
      }),
      runs(2000),
    )
  })

  test('a run that restarts after each message retains a bounded history and gets no duplicates', () => {
    const [owner, replica] = [new Steps(), new Steps()]
    for (let n = 1; n <= 1000; n++) {
      send(owner, `x#${n}`)
      expect(take(owner)).toBe(`x#${n}`)
      apply(replica, changeOf(owner))
      owner.restart(n)
      apply(replica, changeOf(owner))
    }
    expect(shown(replica)).toEqual(shown(owner))
    expect([untaken(owner), owner.size]).toEqual([[], 258])
  })

  test('a restart by an earlier release does not redeliver consumed messages', () => {
    const known = new Steps()
    send(known, 'x#1')
    send(known, 'x#2')
    take(known)
    known.merge(stepsOf({ generation: 1, entries: [] }))
    expect(untaken(known)).toEqual(['x#2'])
  })
})

test('each message is pending or consumed by one wait, however concurrent attempts have paired them', () => {
  const keys = ['x#a', 'x#b', 'x#c', 'x#d']
  const attempt = fc.tuple(fc.shuffledSubarray(keys), fc.array(fc.nat(3), { minLength: 4 }))
  fc.assert(
    fc.property(fc.array(attempt, { minLength: 2, maxLength: 3 }), attempts => {
      const all = new Steps()
      for (const [consumed, times] of attempts) {
        const entries = consumed.flatMap((key, i): StepEntry[] => {
          const message: StepEntry = {
            ...STEP_ENTRY_DEFAULTS,
            kind: 'message',
            key,
            state: 'done',
            body: Buffer.from(key),
          }
          const linked = { ...message, ms: keyHashOf(message) }
          return [{ ...linked, kind: 'wait', key: `x#${i + 1}`, order: i + 1, at: times[i] ?? 0 }, linked]
        })
        all.merge(stepsOf({ generation: 0, entries }))
      }
      for (const each of [all, copyOf(all)]) {
        const seen = [...decodeRecordedSteps(encodeRecordedSteps(each, 0), 0).values()].filter(
          ({ state }) => state !== 'failed',
        )
        expect(seen.map(({ body }) => Buffer.from(body).toString()).sort()).toEqual(
          [...new Set(attempts.flatMap(([consumed]) => consumed))].sort(),
        )
        expect(each.firstMessage('x') !== undefined).toBe(seen.some(({ kind }) => kind === 'message'))
      }
    }),
    runs(500),
  )
})

test('a waiting run follows the waits that a concurrent attempt has reached', () => {
  const run = runOf(0, { state: 'waiting', retryAt: Number.POSITIVE_INFINITY })
  run.steps = new Steps()
  run.steps.add({ ...STEP_ENTRY_DEFAULTS, kind: 'begin', key: '', state: 'done', tries: 1 })
  run.steps.add({ ...STEP_ENTRY_DEFAULTS, kind: 'sleep', key: 'sleep', state: 'open', at: 70 })
  expect(recordOf(definitionOf({})).resumeTimeOf(run)).toBe(70)
})

test('step keys are unique and decode to their name and number, even above 10,000', () => {
  const asked = fc.tuple(
    fc.constantFrom(1, 2, 9999, 10_000, 10_001, 20_001, 100_000),
    fc.integer({ min: 1, max: 3 }),
    fc.constantFrom('', 'boss'),
  )
  fc.assert(
    fc.property(asked, asked, (a, b) => {
      const [key, other] = [a, b].map(each => stepKeyOf('wait', 'x', ...each)) as [string, string]
      expect(key === other).toBe(String(a) === String(b))
      expect([nameOfKey(key), parseStepKey(key)]).toEqual(['x', ['x', a[0]]])
    }),
    runs(500),
  )
})

describe('a waiting run resumes', () => {
  const open = (kind: StepEntry['kind'], key: string, at: number, body = ''): StepEntry => ({
    ...STEP_ENTRY_DEFAULTS,
    kind,
    key,
    state: 'open',
    at,
    body: Buffer.from(body),
  })
  const ended = (key: string, state: 'done' | 'failed'): StepEntry => ({ ...open('child', key, 0), state })
  const NEVER = Number.POSITIVE_INFINITY
  const children = (mode: string): StepEntry =>
    open('all', 'all', NEVER, JSON.stringify({ count: 2, prefix: 'x', mode }))

  test.each<[string, StepEntry[], number]>([
    ['at the first instant that ends a wait', [open('sleep', 'sleep', 70), open('wait', 'x#1', 60)], 60],
    ['never by itself, if it waits for a message only', [open('wait', 'x#1', NEVER)], NEVER],
    ['now, if the message is there', [open('wait', 'x#2', 60), open('message', 'x#abc', 1)], 10],
    ['not for another message', [open('wait', 'x#2', 60), open('message', 'y#abc', 1)], 60],
    ['now, if it waits for nothing', [open('message', 'y#abc', 1)], 10],
    ['once all children have ended', [children('all'), ended('all/1', 'failed')], NEVER],
    ['now that they have', [children('all'), ended('all/1', 'failed'), ended('all/2', 'done')], 10],
    ['at the first failure, if asked to', [children('first-failure'), ended('all/1', 'failed')], 10],
  ])('%s', (_, entries, at) => {
    expect(stepsOf({ generation: 0, entries }).wakeAt(10)).toBe(at)
  })
})
