/** The action log is a bounded join, and survives its encodings. */

import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { ByteReader, ByteWriter, fromBase64, toBase64, tryDecode } from '../../../src/lib/bytes.ts'
import { logFromText, logFromTimes, logToText, logToTimes } from '../../../src/model/task/actions/codec.ts'
import {
  ACTION_KINDS,
  type ActionKind,
  type ActionLog,
  DEFINITIONS_MAX,
  EMPTY_LOG,
  joinLogs,
  newAction,
  requestKeyOf,
  SUBJECTS,
  withActions,
} from '../../../src/model/task/actions/log.ts'
import { Definition, writeDefinition } from '../../../src/model/task/definition.ts'

const random = new SeededRandom('actions')
const below = (limit: number) => Math.floor(random.float() * limit)

function definitionOf(n: number, payload = '1'): Definition {
  const out = new ByteWriter()
  const task = { id: 't', name: 'work', isGenerated: false, ifAbsent: false, keyTtlMs: 0, madeAt: 1 }
  writeDefinition(
    out,
    { ...task, schedule: { kind: 'at', at: 1 }, policyText: '', payload },
    new Uint8Array(8),
    n,
  )
  return new Definition(new ByteReader(out.take()), out.position)
}

const DEFINITIONS = [definitionOf(0), definitionOf(1)]
const CURRENT = definitionOf(99)

/** Few distinct values make ties and shared executions likely. */
function randomLog(size: number): ActionLog {
  const actions = Array.from({ length: below(size) }, () => {
    const kind = ACTION_KINDS[below(ACTION_KINDS.length)] as ActionKind
    const definition = kind === 'define' ? DEFINITIONS[below(2)] : undefined
    return newAction(kind, below(size / 4), {
      request: `r${below(2)}`,
      certainty: below(4),
      spans: kind.includes('skip') ? [{ from: below(2), to: 2 }] : [],
      defines: definition === undefined ? '' : requestKeyOf(definition),
      definition: below(3) > 0 ? definition : undefined,
      isFinished: below(4) === 0,
    })
  })
  return joinLogs(EMPTY_LOG, { floor: below(size / 8), actions })
}

const textOf = (log: ActionLog) =>
  logToText(log) + log.actions.map(each => each.definition?.requestNumber).join()

test.each([8, 40, 200])(
  'joining logs of up to %i actions is commutative, associative and idempotent',
  size => {
    for (let round = 0; round < 200; round++) {
      const [a, b, c] = [randomLog(size), randomLog(size), randomLog(size)]
      expect(textOf(joinLogs(a, b))).toBe(textOf(joinLogs(b, a)))
      expect(textOf(joinLogs(joinLogs(a, b), c))).toBe(textOf(joinLogs(a, joinLogs(b, c))))
      expect(textOf(joinLogs(a, a))).toBe(textOf(a))
    }
  },
)

test('many actions on one subject displace only the oldest actions on that subject', () => {
  const skips = Array.from({ length: 200 }, (_, i) => newAction('skip', 2 + i))
  const { actions } = withActions(EMPTY_LOG, [newAction('pause', 1), ...skips])
  expect(actions).toEqual([newAction('pause', 1), ...skips.slice(-SUBJECTS.skips.max)])
})

test('a log retains few definitions, and stores only the latest of those that fit', () => {
  const actions = Array.from({ length: 10 }, (_, i) => {
    const definition = definitionOf(i, '1'.repeat(100_000))
    return newAction('define', i, { definition, defines: requestKeyOf(definition) })
  })
  const numbersIn = (log?: ActionLog) => log?.actions.flatMap(each => each.definition?.requestNumber ?? [])
  const log = withActions(EMPTY_LOG, actions)
  expect(numbersIn(log)).toHaveLength(DEFINITIONS_MAX)
  expect(numbersIn(logFromTimes(logToTimes(log, definitionOf(9))))).toEqual([7, 8])
})

test('a log that an older release has partly dropped is ignored', () => {
  const times = logToTimes(randomLog(40), CURRENT)
  for (let start = 1; start < times.length; start++) expect(logFromTimes(times.slice(start))).toBeUndefined()
})

test('a log round-trips, and a damaged log decodes or throws CorruptBytes', () => {
  for (let round = 0; round < 2000; round++) {
    const log = randomLog(8)
    const [text, times] = [logToText(log), logToTimes(log, CURRENT)]
    expect([logFromText(text), logFromTimes(times) as ActionLog].map(logToText)).toEqual([text, text])
    const bytes = fromBase64(text)
    bytes[below(bytes.length)] = below(256)
    tryDecode(() => logToText(logFromText(toBase64(bytes.subarray(0, below(4 * bytes.length))))))
    const at = below(times.length)
    times[at] =
      [Number.NaN, Number.NEGATIVE_INFINITY][below(20)] ?? (times[at] as number) - 2 ** (below(54) - 1)
    tryDecode(() => logFromTimes(times))
  }
})
