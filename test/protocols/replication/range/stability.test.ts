/**
 * Tests the owner's `stable` messages, which list the changes that all replicas have (docs/internals/replication.md,
 * rule 9).
 */

import { expect, test } from 'vitest'
import { FormerReplicaSets } from '../../../../src/protocols/replication/former-replica-sets.ts'
import type {
  ReplicationMessage,
  StableVectorMessage,
} from '../../../../src/protocols/replication/messages.ts'
import { REPLICATION_DEFAULTS } from '../../../../src/protocols/replication/options.ts'
import { ChangeLog } from '../../../../src/protocols/replication/range/change-log.ts'
import { PeerProgress } from '../../../../src/protocols/replication/range/peer-progress.ts'
import type { RangeRole, Replica } from '../../../../src/protocols/replication/range/replica.ts'
import { Stability } from '../../../../src/protocols/replication/range/stability.ts'
import { VersionVector } from '../../../../src/protocols/replication/version-vector.ts'

const [A, B, C] = ['a', 'b', 'c'] as const
/** Builds a version vector from sequence numbers, indexed by actor. */
const vector = (...ns: readonly number[]): VersionVector =>
  VersionVector.from(ns.map((n, actor) => ({ actor, n })).filter(({ n }) => n > 0))

/** A stub for one of three replicas, whose state the test sets directly. */
class Site {
  readonly told: VersionVector[] = []
  readonly sent: Array<readonly [to: string, ReplicationMessage]> = []
  readonly peers = new Map<string, PeerProgress>()
  readonly stability: Stability
  agreements = 0
  viewId = 'v1'
  role: RangeRole
  synced = VersionVector.EMPTY
  lists = FormerReplicaSets.NONE

  constructor(self: string, role: RangeRole) {
    this.role = role
    const site = this
    const replica = {
      range: 0,
      list: [A, B, C],
      others: [A, B, C].filter(each => each !== self),
      log: new ChangeLog(REPLICATION_DEFAULTS.log),
      peers: this.peers,
      confirmed: () => VersionVector.EMPTY,
      digestExchange: { allHaveSameVector: () => void site.agreements++ },
      get role() {
        return site.role
      },
      get synced() {
        return site.synced
      },
      get lists() {
        return site.lists
      },
      parts: {
        self,
        options: REPLICATION_DEFAULTS,
        view: () => ({ id: site.viewId, isLive: () => true }),
        host: {
          clock: { monotonic: () => 0 },
          records: { stable: (_: number, stable: VersionVector) => void site.told.push(stable) },
          transport: {
            send: (to: string, message: ReplicationMessage) => void site.sent.push([to, message]),
          },
        },
      },
    }
    this.stability = new Stability(replica as unknown as Replica)
  }

  says(store: string, has: VersionVector): void {
    const peer = new PeerProgress()
    peer.onReport(has, 0)
    this.peers.set(store, peer)
  }

  has(synced: VersionVector): void {
    this.synced = synced
    this.check()
  }

  check(): void {
    this.stability.changed()
    this.stability.check()
  }
}

const word = (all: VersionVector, upTo: VersionVector, viewId = 'v1'): StableVectorMessage => ({
  ...{ type: 'stable', range: 0, viewId, vector: all, upTo },
})

// Trace 60 (rule 9). All replicas have a task's end, but a concurrent change from B is still in flight to C. If C
// dropped the record on A's `stable` message, that change would recreate the task.
test("trace 60: a stable message applies only once the replica has all of the sender's changes", () => {
  const site = new Site(C, 'replica')
  site.has(vector(5, 0))
  // B's first change is still in flight.
  site.stability.receive(A, word(vector(5, 0), vector(5, 1)))
  site.check()
  expect(site.told).toEqual([])
  site.has(vector(5, 1))
  expect([site.told, site.agreements]).toEqual([[vector(5)], 0])
  site.stability.receive(A, word(vector(5, 1), vector(5, 1)))
  site.check()
  expect(site.agreements).toBe(1)
})

test('a pending stable message is not lost when newer ones arrive', () => {
  const site = new Site(C, 'replica')
  site.has(vector(5))
  for (let n = 6; n < 9; n++) site.stability.receive(A, word(vector(n - 2), vector(n)))
  site.has(vector(6))
  expect(site.told).toEqual([vector(4)])
  site.has(vector(8))
  expect(site.told).toEqual([vector(4), vector(6)])
})

test('a stable message requires the same view, a sender in the replica set and no open former set', () => {
  const site = new Site(C, 'replica')
  site.has(vector(5))
  site.stability.receive(A, word(vector(5), vector(5), 'v0'))
  site.stability.receive('d', word(vector(5), vector(5)))
  site.check()
  site.lists = FormerReplicaSets.NONE.add([A, 'd'], 2, 0)
  site.stability.receive(A, word(vector(5), vector(5)))
  site.check()
  site.lists = FormerReplicaSets.NONE
  site.stability.receive(A, word(vector(4), vector(9)))
  site.viewId = 'v2'
  site.stability.viewChanged()
  site.has(vector(9))
  expect(site.told).toEqual([])
})

test('the owner sends rate-limited stable messages when replicas make progress', () => {
  const site = new Site(A, 'owner')
  site.has(vector(7, 2))
  site.says(B, vector(5, 2))
  site.says(C, vector(6, 1))
  site.check()
  site.stability.tick(990)
  expect([site.sent, site.stability.nextAt]).toEqual([[], 1000])
  site.stability.tick(1000)
  const first = word(vector(5, 1), vector(7, 2))
  expect(site.sent).toEqual([B, C].map(to => [to, first]))
  site.says(B, vector(7, 2))
  site.check()
  site.stability.tick(1100)
  expect(site.sent).toHaveLength(2)
  site.stability.tick(1000 + REPLICATION_DEFAULTS.stableMs)
  // B is up to date, but needs the message to learn C's progress.
  expect(site.sent.slice(2)).toEqual([B, C].map(to => [to, word(vector(6, 1), vector(7, 2))]))
  site.role = 'replica'
  site.says(C, vector(7, 1))
  site.check()
  for (const now of [9000, 10_000]) site.stability.tick(now)
  expect([site.sent.length, site.agreements]).toEqual([4, 0])
})
