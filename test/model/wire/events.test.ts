import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { CorruptBytes } from '../../../src/lib/bytes.ts'
import {
  type MeshEvent,
  matchesEvent,
  readBatch,
  serializeBatch,
  topicsOf,
} from '../../../src/model/wire/events.ts'
import { runs } from '../../support/tasks.ts'

const HEAD = { node: 'n1', start: 'ab', topic: 'runs', at: 7, first: 3 } as const
const ABOUT = { task: 't', run: 't@1', name: 'mail', tags: ['eu'], scheduledAt: 1, attempt: 1 } as const
const START: MeshEvent = { type: 'start', ...ABOUT, at: 5, node: 'n1' }

describe('events of the mesh', () => {
  test("round-trip through a batch and get the batch's node", () => {
    const { node: _, ...event } = START
    const batch = readBatch(serializeBatch(HEAD, [JSON.stringify(event)]))
    expect(batch).toEqual({ ...HEAD, events: [START] })
  })

  test('a fuzzed batch is either valid or throws CorruptBytes', () => {
    const text = serializeBatch(HEAD, ['{"type":"start","at":5}'])
    const bad = fc.oneof(
      fc.string(),
      fc.jsonValue().map(value => JSON.stringify(value)),
      fc
        .tuple(fc.nat(text.length - 1), fc.string({ maxLength: 2 }))
        .map(([at, by]) => text.slice(0, at) + by + text.slice(at + 1)),
    )
    fc.assert(
      fc.property(bad, given => {
        try {
          const { events, first } = readBatch(given)
          expect(first).toBeGreaterThanOrEqual(0)
          for (const { type, at } of events)
            expect([typeof type, Number.isFinite(at)]).toEqual(['string', true])
        } catch (error) {
          expect(error).toBeInstanceOf(CorruptBytes)
        }
      }),
      runs(1000),
    )
  })

  test('a filter subscribes only to the topics that it needs', () => {
    expect(topicsOf({})).toEqual(['runs', 'events', 'members'])
    expect(topicsOf({ types: ['run'] })).toEqual(['runs'])
    expect(topicsOf({ types: ['failing'] })).toEqual(['events'])
    expect(topicsOf({ types: ['run', 'gap'] })).toEqual(['runs'])
    expect(topicsOf({ name: 'mail' })).toEqual(['runs/mail', 'events'])
    expect(topicsOf({ types: ['member'], tag: 'eu' })).toEqual([])
  })

  test('a filter passes matching events and gap events', () => {
    const member: MeshEvent = { type: 'member', member: 'n2', store: 's', state: 'away', at: 5, node: 'n1' }
    const gap: MeshEvent = { type: 'gap', count: 3, at: 5, node: 'n1' }
    for (const filter of [{}, { name: 'mail' }, { tag: 'eu' }, { types: ['start'] }] as const)
      expect([matchesEvent(START, filter), matchesEvent(gap, filter)]).toEqual([true, true])
    for (const filter of [{ name: 'other' }, { tag: 'us' }, { types: ['run'] }] as const)
      expect(matchesEvent(START, filter)).toBe(false)
    expect([matchesEvent(member, {}), matchesEvent(member, { name: 'mail' })]).toEqual([true, false])
  })
})
