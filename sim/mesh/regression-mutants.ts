/**
 * Mutants that reintroduce fixed bugs, to prove that their regression scenarios (sim/scenarios) still detect them. See
 * docs/internals/replication.md for the protocol rules involved.
 */

import { HeldOutcomes } from '../../src/engine/runs/held-outcomes.ts'
import { Takeover } from '../../src/engine/runs/takeover.ts'
import { IndexReader } from '../../src/engine/store/index-reader.ts'
import { RangeStates } from '../../src/engine/store/range-states.ts'
import { MonotonicClock } from '../../src/lib/monotonic-clock.ts'
import { Activation } from '../../src/protocols/replication/range/activation.ts'
import { OutgoingMessages } from '../../src/protocols/replication/range/outgoing.ts'
import { PeerProgress } from '../../src/protocols/replication/range/peer-progress.ts'
import { RemoteChanges } from '../../src/protocols/replication/range/range-changes.ts'
import { CopyReceiver } from '../../src/protocols/replication/range/range-copy.ts'
import { RangeReplica } from '../../src/protocols/replication/range/range-replica.ts'
import type { RecordHead } from '../../src/protocols/replication/replica-host.ts'
import type { VersionVector } from '../../src/protocols/replication/version-vector.ts'
import type { Mutant } from '../mutants/mutant.ts'
import { patched } from '../mutants/patched.ts'
import { MESH_MUTANTS } from './mutants.ts'

export const REGRESSION_MUTANTS: readonly Mutant[] = [
  patched(
    'suspend-unseen',
    'the clock of a machine that was suspended does not tell that it was',
    MonotonicClock.prototype,
    'suspendedMsIn',
    () => () => 0,
    'task-crash',
  ),
  patched(
    'ended-and-deleted',
    'a range is deleted where a run of it has ended just now, and nobody hears of that',
    HeldOutcomes.prototype,
    'hasInRange',
    () => () => false,
    'task-crash',
  ),
  patched(
    'trace-53',
    'who starts to act does not wait for those that act still',
    Activation.prototype,
    'hasReleased',
    () => () => true,
    'task-moves',
  ),
  patched(
    'trace-65',
    'each change puts off the time at which what was lost is sent again',
    PeerProgress.prototype,
    'markSent',
    sending => {
      return function (this: unknown, ...args) {
        sending.apply(this, args)
        const peer = this as PeerProgress
        const [, now, resendMs] = args as [unknown, number, number]
        peer.resendAt = now + peer.confirmTimeoutMs(resendMs)
      }
    },
    'task-rush',
  ),
  patched(
    'trace-69',
    'the end of a task passes though there is a record of it',
    IndexReader.prototype,
    'isKnownAbsent',
    () => () => true,
    'task-rush',
  ),
  patched(
    'acts-with-half',
    'who begins to act does not wait for the records of what it has',
    RemoteChanges.prototype,
    'hasAllRecords',
    () => () => true,
    'task-crash',
  ),
  patched(
    'trace-66',
    'a repair believes a state of a range that was written after what is lost',
    RangeStates.prototype,
    'applySaved',
    saved => {
      return function (this: unknown, ...args) {
        const [range, state] = args
        return saved.call(this, range, state, false)
      }
    },
    'task-rot',
  ),
  patched(
    'trace-67',
    'who has ceased to act says so before what it wrote as it did is synced',
    OutgoingMessages.prototype,
    'ownershipReleased',
    () => () => undefined,
    'task-crash',
  ),
  patched(
    'trace-72',
    'who has said that it no longer acts is not waited for',
    PeerProgress.prototype,
    'noteRelease',
    () => () => undefined,
    'task-busy',
  ),
  patched(
    'trace-73',
    'a copy names who began the attempt before, where the journal does not know of this one yet',
    Takeover.prototype,
    'beforeCopy',
    () => () => undefined,
    'task-moves',
  ),
  patched(
    'trace-74',
    'who stood still for long acts on as if nothing had been',
    RangeReplica.prototype,
    'reactivate',
    () => () => undefined,
    'task-crash',
  ),
  patched(
    'trace-76',
    'what a store that was cut off has run of a forgotten task is taken for a new one',
    CopyReceiver.prototype,
    'hasEndedAt',
    () => {
      return (...args) => {
        const [context, head] = args as [VersionVector, RecordHead]
        return context.coversAll(head.dots)
      }
    },
    'task-disks',
  ),
]

/** Finds a mesh mutant or regression mutant by name. */
export function findMeshMutant(name: string | undefined): Mutant | undefined {
  return [...MESH_MUTANTS, ...REGRESSION_MUTANTS].find(each => each.name === name)
}

export function meshMutantNames(): string[] {
  return [...MESH_MUTANTS, ...REGRESSION_MUTANTS].map(({ name }) => name)
}
