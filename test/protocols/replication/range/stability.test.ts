/** What all have of a busy range, by the word of who acts (docs/internals/replication.md, rule 9). */

import { expect, test } from 'vitest'
import { FormerLists } from '../../../../src/protocols/replication/former-lists.ts'
import type { ReplicationMessage, Stable } from '../../../../src/protocols/replication/messages.ts'
import { REPLICATION_DEFAULTS } from '../../../../src/protocols/replication/options.ts'
import { ChangeLog } from '../../../../src/protocols/replication/range/change-log.ts'
import { PeerProgress } from '../../../../src/protocols/replication/range/peer-progress.ts'
import type { RangeRole, Replica } from '../../../../src/protocols/replication/range/replica.ts'
import { Stability } from '../../../../src/protocols/replication/range/stability.ts'
import { VersionVector } from '../../../../src/protocols/replication/version-vector.ts'

const [A, B, C] = ['a', 'b', 'c'] as const
/** By the numbers of their actors. */
const vector = (...ns: readonly number[]): VersionVector =>
  VersionVector.from(ns.map((n, actor) => ({ actor, n })).filter(({ n }) => n > 0))

/** One range at a store of three, of which everything is set by hand. */
class Site {
  readonly told: VersionVector[] = []
  readonly sent: Array<readonly [to: string, ReplicationMessage]> = []
  readonly peers = new Map<string, PeerProgress>()
  readonly stability: Stability
  viewId = 'v1'
  role: RangeRole
  synced = VersionVector.EMPTY
  lists = FormerLists.NONE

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
    peer.reports(has, 0)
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

const word = (all: VersionVector, upTo: VersionVector, viewId = 'v1'): Stable => ({
  ...{ type: 'stable', range: 0, viewId, vector: all, upTo },
})

// Trace 60. A record has ended; A, B and C have the end. B had written a change of it before it heard of that; A
// has it, and it is on its way to C. A tells C that all have the end. C lets the record go, the change comes, and
// makes the task anew. (rule 9)
test('trace 60: that all have an end counts only with all that who says so has', () => {
  const site = new Site(C, 'replica')
  site.has(vector(5, 0))
  // B's change 1 is on its way here.
  site.stability.receive(A, word(vector(5, 0), vector(5, 1)))
  site.check()
  expect(site.told).toEqual([])
  site.has(vector(5, 1))
  expect(site.told).toEqual([vector(5)])
})

test('in a busy range the next word comes before the last one counts, and neither is lost', () => {
  const site = new Site(C, 'replica')
  site.has(vector(5))
  for (let n = 6; n < 9; n++) site.stability.receive(A, word(vector(n - 2), vector(n)))
  site.has(vector(6))
  expect(site.told).toEqual([vector(4)])
  site.has(vector(8))
  expect(site.told).toEqual([vector(4), vector(6)])
})

test('a word counts for its own view, from the list, and while no former list is open', () => {
  const site = new Site(C, 'replica')
  site.has(vector(5))
  site.stability.receive(A, word(vector(5), vector(5), 'v0'))
  site.stability.receive('d', word(vector(5), vector(5)))
  site.check()
  site.lists = FormerLists.NONE.add([A, 'd'], 2, 0)
  site.stability.receive(A, word(vector(5), vector(5)))
  site.check()
  site.lists = FormerLists.NONE
  site.stability.receive(A, word(vector(4), vector(9)))
  site.viewId = 'v2'
  site.stability.viewChanged()
  site.has(vector(9))
  expect(site.told).toEqual([])
})

test('who acts tells what all have, when it is new, and not too often', () => {
  const site = new Site(A, 'owner')
  site.has(vector(7, 2))
  site.says(B, vector(5, 2))
  site.says(C, vector(6, 1))
  site.check()
  site.stability.tick(1000)
  const first = word(vector(5, 1), vector(7, 2))
  expect(site.sent).toEqual([B, C].map(to => [to, first]))
  site.says(B, vector(7, 2))
  site.check()
  site.stability.tick(1100)
  expect(site.sent).toHaveLength(2)
  site.stability.tick(1000 + REPLICATION_DEFAULTS.stableMs)
  // Also B, which has all: it hears nothing of C while that lags.
  expect(site.sent.slice(2)).toEqual([B, C].map(to => [to, word(vector(6, 1), vector(7, 2))]))
  site.role = 'replica'
  site.says(C, vector(7, 1))
  site.check()
  site.stability.tick(9000)
  expect(site.sent).toHaveLength(4)
})
