/** Replication state that grows with restarts and members stays readable, and stays cheap to send. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { tryDecode } from '../../../src/lib/bytes.ts'
import { Actors } from '../../../src/model/task/versions.ts'
import { FormerReplicaSets } from '../../../src/protocols/replication/former-replica-sets.ts'
import { FrameReader, FrameWriter } from '../../../src/protocols/replication/frames.ts'
import { decodeState, encodeState } from '../../../src/protocols/replication/state-codec.ts'
import { PLAIN_VECTOR_ENTRIES_MAX } from '../../../src/protocols/replication/vector-deltas.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { runs } from '../../support/tasks.ts'
import { ReplicationFixture } from './fixture.ts'

const MESH = 'ab'.repeat(16)
const hex = (n, bytes) => n.toString(16).padStart(2 * bytes, '0')
const actors = new Actors(Array.from({ length: 25_000 }, (_, i) => Buffer.from(hex(i, 8), 'hex')))
const vectorOf = length => VersionVector.from(Array.from({ length }, (_, actor) => ({ actor, n: 5 })))

/** One direction of a connection. The receiver numbers the actors in its own order. */
function connection() {
  const theirs = new Actors([])
  const [writer, reader] = [new FrameWriter(MESH, actors, 1 << 20), new FrameReader(MESH, theirs)]
  const frameOf = (vector, range = 0, usesDeltas = true) => {
    writer.add({ type: 'have', range, durable: true, vector }, usesDeltas)
    return writer.take()[0]
  }
  return { frameOf, reader, theirs }
}

function shown(vector, names) {
  const texts = dots => [...dots].map(({ actor, n }) => `${names.nameOf(actor)} ${n}`).sort()
  return [texts(vector.dots()), texts(vector.holes), vector.life]
}

const anyVector = fc
  .tuple(fc.array(fc.nat(3), { maxLength: 3 * PLAIN_VECTOR_ENTRIES_MAX, size: 'max' }), fc.nat(2), fc.nat())
  .map(([ns, holes, life]) => {
    const dots = ns.map((n, actor) => ({ actor, n })).filter(({ n }) => n > 0)
    return VersionVector.from(dots, dots.slice(0, holes), life)
  })

test('any sequence of version vectors arrives unchanged, with and without deltas', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(anyVector, fc.nat(1), fc.boolean())), messages => {
      const { frameOf, reader, theirs } = connection()
      for (const [vector, range, usesDeltas] of messages) {
        const [received] = reader.read(frameOf(vector, range, usesDeltas))
        expect(shown(received.vector, theirs)).toEqual(shown(vector, actors))
      }
    }),
    runs(200),
  )
})

test('a confirmation after 2,000 restarts is no larger than after 20', () => {
  const [young, old] = [20, 2000].map(length => {
    const { frameOf } = connection()
    frameOf(vectorOf(length))
    return frameOf(vectorOf(length).advance(7, 6)).length
  })
  expect(old).toBeLessThanOrEqual(young + 1)
})

test('a delta is rejected if the receiver has missed the previous vector', () => {
  const { frameOf, reader } = connection()
  frameOf(vectorOf(30))
  expect(() => reader.read(frameOf(vectorOf(31)))).toThrow('covers 5 changes, expected 155')
})

test('a damaged delta throws only CorruptBytes', () => {
  fc.assert(
    fc.property(anyVector, fc.nat(), fc.nat(255), (vector, at, byte) => {
      const { frameOf, reader } = connection()
      reader.read(frameOf(vectorOf(30)))
      const frame = frameOf(vector)
      frame[at % frame.length] = byte
      expect(() => tryDecode(() => reader.read(frame))).not.toThrow()
    }),
    runs(500),
  )
})

test('a range state with 25,000 actors and 1,500 former replica sets can be read', () => {
  const sets = Array.from({ length: 1500 }, (_, i) => ({
    members: [hex(i, 16)],
    quorum: 1,
    formerAt: i,
    retiredAt: i,
  }))
  const state = {
    vector: vectorOf(25_000),
    lists: FormerReplicaSets.from(sets),
    list: [],
    quorum: 1,
    ready: true,
  }
  const { vector, lists } = decodeState(encodeState(state, actors), actors)
  expect([vector.equals(state.vector), lists.all.length]).toEqual([true, 1500])
})

test('expired replica sets are forgotten when the replicas change, and do not return from peers', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const replicas = () => bed.list().map(store => bed.site(store).process.replication.replica(0))
  const expired = { members: ['replaced'], quorum: 1, formerAt: -1e12, retiredAt: -1e12 }
  for (const replica of replicas()) replica.lists = FormerReplicaSets.from([expired])
  bed.crash(bed.list()[2])
  bed.pass(6000)
  expect(replicas().flatMap(({ lists }) => lists.all)).not.toContainEqual(expired)
})
