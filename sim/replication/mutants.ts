/**
 * Mutation testing of replication (docs/internals/simulator.md). Each mutant breaks one protocol rule, and a checker
 * must detect it. A mutant patches a method or enables a bug in the explorer's engine, so `src` needs no test switches.
 */

import { BEFORE_ALL_TIMES, type TaskRecord } from '../../src/model/task/record.ts'
import { FormerReplicaSets } from '../../src/protocols/replication/former-replica-sets.ts'
import { Activation } from '../../src/protocols/replication/range/activation.ts'
import { ActiveCopies } from '../../src/protocols/replication/range/active-copies.ts'
import { PeerProgress } from '../../src/protocols/replication/range/peer-progress.ts'
import { QuorumRound } from '../../src/protocols/replication/range/quorum-round.ts'
import { CopyReceiver, CopySender } from '../../src/protocols/replication/range/range-copy.ts'
import { RangeReplica } from '../../src/protocols/replication/range/range-replica.ts'
import { Stability } from '../../src/protocols/replication/range/stability.ts'
import type { ReplicaRecords } from '../../src/protocols/replication/replica-host.ts'
import { VersionVector } from '../../src/protocols/replication/version-vector.ts'
import type { Mix } from './environment.ts'
import type { InjectedBugs } from './flaws.ts'
import { Process } from './process.ts'
import { runSeed } from './world.ts'

interface ReplicationMutant {
  readonly name: string
  readonly breaks: string
  /** The mix that exposes the bug fastest. By default, the seed selects a mix. */
  readonly mix?: Mix
  readonly flaws?: InjectedBugs
  /** Injects the bug. Returns a function that removes it. */
  apply?(): () => void
}

type Method<T> = { [K in keyof T]: T[K] extends (...args: never[]) => unknown ? K : never }[keyof T]

/** Replaces a method with the result of `make`. Returns a function that restores the original. */
function patch<T extends object, K extends Method<T> & string>(
  of: T,
  name: K,
  make: (original: T[K]) => T[K],
): () => void {
  const original = of[name]
  of[name] = make(original)
  return () => {
    of[name] = original
  }
}

function patchGetter<T extends object>(of: T, name: keyof T & string, get: (this: T) => unknown): () => void {
  const before = Object.getOwnPropertyDescriptor(of, name) as PropertyDescriptor
  Object.defineProperty(of, name, { ...before, get })
  return () => Object.defineProperty(of, name, before)
}

export const REPLICATION_MUTANTS: readonly ReplicationMutant[] = [
  {
    name: 'custody by a stale answer',
    breaks: 'custody accepts a response to any earlier query, from any view',
    mix: 'parts',
    apply: () => {
      const answers = new WeakMap<RangeReplica, Map<string, VersionVector>>()
      const undo = patch(
        PeerProgress.prototype,
        'onReport',
        original =>
          function (this: PeerProgress, vector: VersionVector, now: number) {
            original.call(this, (this.confirmed ?? VersionVector.EMPTY).join(vector), now)
          },
      )
      const undoTick = patch(
        RangeReplica.prototype,
        'tick',
        original =>
          function (this: RangeReplica, now: number) {
            const known = answers.get(this) ?? new Map<string, VersionVector>()
            answers.set(this, known)
            for (const [store, peer] of this.peers) {
              const { confirmed } = peer
              if (confirmed !== undefined)
                known.set(store, (known.get(store) ?? VersionVector.EMPTY).join(confirmed))
            }
            const nextAt = original.call(this, now)
            if (this.role !== 'outside' || this.list.length === 0) return nextAt
            const all = this.list.every(store => known.get(store)?.contains(this.applied) === true)
            if (all && this.synced.contains(this.applied)) this.deleteRange()
            return nextAt
          },
      )
      return () => {
        undo()
        undoTick()
      }
    },
  },
  {
    name: 'former lists kept local',
    breaks: 'tail messages omit the former replica lists',
    mix: 'parts',
    apply: () =>
      patch(
        FormerReplicaSets.prototype,
        'join',
        original =>
          function (this: FormerReplicaSets, other: FormerReplicaSets) {
            return other.all.length === 1 && other.all[0]?.retiredAt === Number.NEGATIVE_INFINITY
              ? original.call(this, other)
              : this
          },
      ),
  },
  {
    name: 'one dot instead of one per actor',
    breaks: 'a record keeps the dot of its latest actor only',
    mix: 'cuts',
    flaws: {
      applied: (record: TaskRecord) => {
        record.pastDots = []
      },
    },
  },
  {
    name: 'the context at the end of a copy',
    breaks: "the receiver merges the sender's version vector as of the end of the copy",
    apply: () => {
      // The receiver would otherwise abandon a copy whose vector changes.
      const restoreReceiver = patch(CopyReceiver.prototype, 'continuesWith', () => () => true)
      const restoreSender = patch(
        CopySender.prototype,
        'chunk',
        original =>
          function (this: CopySender, number, host, options, at, give) {
            original.call(this, number, host, options, at, chunk => {
              const now = replicaAt(host, this.range)?.applied
              give(chunk === undefined || now === undefined ? chunk : { ...chunk, vector: now })
            })
          },
      )
      return () => {
        restoreSender()
        restoreReceiver()
      }
    },
  },
  {
    name: 'life forgotten with a dropped record',
    breaks: "a recreated task takes its generation from the caller's clock alone",
    flaws: { forgetsLives: true },
  },
  {
    name: 'writes taken before activation',
    breaks: 'a node executes calls as soon as its own view makes it the owner',
    mix: 'returns',
    apply: () =>
      patchGetter(RangeReplica.prototype, 'isOpen', function (this: RangeReplica) {
        return this.role === 'owner' || this.role === 'activating'
      }),
  },
  {
    name: 'fire before activation',
    breaks: 'a node starts runs as soon as its own view makes it the owner',
    apply: () => patch(Activation.prototype, 'isConfirmed', () => () => true),
  },
  {
    name: 'W from the live',
    breaks: 'the write quorum is a majority of the live members only',
    mix: 'storm',
    flaws: { countsLive: true },
  },
  {
    name: 'the same boot used twice',
    breaks: 'a disk that was rolled back keeps its store id and its boot',
    flaws: { keepsRolledBack: true, repeatsActor: true },
    mix: 'storm',
  },
  {
    name: 'boot without start id',
    breaks: "a node reuses its actor ID after a crash that lost the boot counter's increment",
    mix: 'crashes',
    flaws: { repeatsActor: true, losesBoot: true },
  },
  {
    name: 'context joined early',
    breaks: "the sender's version vector is merged with the first chunk of a copy",
    apply: () =>
      patch(
        CopyReceiver.prototype,
        'applyChunk',
        original =>
          function (this: CopyReceiver, message, taker, done) {
            original.call(this, message, taker, outcome => {
              const replica = replicaAt(taker.store, this.range)
              if (message.chunk === 0 && outcome === 'taken' && replica !== undefined)
                replica.mergeCopiedVector(message.vector, replica.parts.host.clock.monotonic())
              done(outcome)
            })
          },
      ),
  },
  {
    name: 'context kept after a range is dropped',
    breaks: 'deleting a range removes its records but keeps its version vector',
    mix: 'returns',
    apply: () => patch(Process.prototype, 'deleteState', () => () => undefined),
  },
  {
    name: 'merge that forgets a side',
    breaks: 'a copied record overwrites the local record instead of merging with it',
    flaws: { merge: (_, other) => other },
  },
  {
    name: 'copy that deletes early',
    breaks: 'the source of a copy deletes the range once it has sent the last chunk',
    mix: 'storm',
    apply: () =>
      patch(
        CopySender.prototype,
        'chunk',
        original =>
          function (this: CopySender, number, host, options, at, give) {
            original.call(this, number, host, options, at, chunk => {
              give(chunk)
              const replica = replicaAt(host, this.range)
              if (chunk !== undefined && chunk.upTo === undefined && replica?.role === 'outside')
                replica.deleteRange()
            })
          },
      ),
  },
  {
    name: 'follow-up not relayed',
    breaks: 'follow-ups stay in the range of their run',
    flaws: { deliversNothing: true },
  },
  {
    name: 'requestId forgotten',
    breaks: 'a repeated request is treated as new',
    flaws: { forgetsRequests: true },
    mix: 'calm',
  },
  {
    name: 'known request acknowledged at once',
    breaks: 'a repeated request is acknowledged without waiting for replication',
    flaws: { trustsKnown: true },
    mix: 'storm',
  },
  {
    name: 'watermark lost',
    breaks: 'a record loses its watermark of finished occurrences',
    mix: 'calm',
    flaws: {
      applied: (record: TaskRecord) => {
        const { schedule, at } = record.definition
        record.lastAt = BEFORE_ALL_TIMES
        record.closed = BEFORE_ALL_TIMES
        record.next = schedule.kind === 'every' ? schedule.anchor : at
      },
    },
  },
  {
    name: 'a chunk accepted after custody deleted',
    breaks: 'a copy continues after its range is deleted',
    mix: 'moves',
    apply: () => patch(ActiveCopies.prototype, 'end', () => () => undefined),
  },
  {
    name: 'a chunk adopted after its copy had ended',
    breaks: 'a chunk whose disk read was pending when the copy ended is applied anyway',
    mix: 'moves',
    apply: () => patch(ActiveCopies.prototype, 'isCurrent', () => () => true),
  },
  {
    name: 'answer before the sync',
    breaks: '`have` and `tail` messages report applied changes instead of synced changes',
    mix: 'crashes',
    apply: () =>
      patch(
        RangeReplica.prototype,
        'flush',
        original =>
          function (this: RangeReplica, now: number) {
            const done = original.call(this, now)
            done()
            return () => undefined
          },
      ),
  },
  {
    name: 'a round that takes any answer',
    mix: 'clogs',
    breaks: 'a round accepts responses with any round number',
    apply: () =>
      patch(
        QuorumRound.prototype,
        'addResponse',
        () =>
          function (this: QuorumRound, store, _number, answer) {
            this.responses.set(store, answer)
            return true
          },
      ),
  },
  {
    name: 'ended record dropped by confirmations alone',
    breaks:
      'a finished record is dropped once all replicas confirm its end, despite their concurrent changes',
    mix: 'cuts',
    apply: () =>
      patch(
        Stability.prototype,
        'stable',
        () =>
          function (this: Stability) {
            const { list, lists, synced } = this.replica
            const stores = new Set([...list, ...lists.open.flatMap(({ members }) => members)])
            return VersionVector.meet([synced, ...[...stores].map(store => this.replica.confirmed(store))])
          },
      ),
  },
]

function replicaAt(host: ReplicaRecords, range: number): RangeReplica | undefined {
  return host instanceof Process ? host.replication.replica(range) : undefined
}

interface MutantResult {
  readonly mutant: ReplicationMutant
  readonly seeds: number
  readonly by: string | undefined
}

/** Runs seeds until a checker finds the bug. A seed that fails without it does not count. */
export function hunt(mutant: ReplicationMutant, first: number, seeds: number): MutantResult {
  for (let i = 0; i < seeds; i++) {
    const [by] = runWithMutant(mutant, first + i)
    if (by !== undefined && runSeed(first + i, mutant.mix).length === 0) return { mutant, seeds: i + 1, by }
  }
  return { mutant, seeds, by: undefined }
}

/** Runs one seed of the mutant's mix with the bug, and returns the violations. */
export function runWithMutant(mutant: ReplicationMutant, seed: number): string[] {
  const undo = mutant.apply?.()
  try {
    return runSeed(seed, mutant.mix, mutant.flaws)
  } finally {
    undo?.()
  }
}
