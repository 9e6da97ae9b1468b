/**
 * Mutants that reintroduce fixed bugs, to prove that their regression scenarios (sim/scenarios) still detect them. See
 * docs/internals/replication.md for the protocol rules involved.
 */

import { OwnerCheck } from '../../src/engine/dispatch/remote/owner-check.ts'
import { QuorumContact } from '../../src/engine/mesh/ranges/quorum-contact.ts'
import { updateCrashMark } from '../../src/engine/runs/crashes/crash-marks.ts'
import { Recovery } from '../../src/engine/runs/crashes/crash-recovery.ts'
import { HeldOutcomes } from '../../src/engine/runs/held-outcomes.ts'
import { CreationGate } from '../../src/engine/runs/lifecycle/creation-gate.ts'
import type { LiveRun } from '../../src/engine/runs/live-run.ts'
import { Takeover } from '../../src/engine/runs/takeover.ts'
import { IndexReader } from '../../src/engine/store/indexes/index-reader.ts'
import { RangeStates } from '../../src/engine/store/range-states.ts'
import { MonotonicClock } from '../../src/lib/time/monotonic-clock.ts'
import { Activation } from '../../src/protocols/replication/range/activation.ts'
import { OutgoingMessages } from '../../src/protocols/replication/range/outgoing.ts'
import { PeerProgress } from '../../src/protocols/replication/range/peer-progress.ts'
import { RemoteChanges } from '../../src/protocols/replication/range/range-changes.ts'
import { CopyReceiver } from '../../src/protocols/replication/range/range-copy.ts'
import { RangeReplica } from '../../src/protocols/replication/range/range-replica.ts'
import type { RecordHead } from '../../src/protocols/replication/replica-host.ts'
import type { VersionVector } from '../../src/protocols/replication/version-vector.ts'
import type { Mutant } from '../mutants/mutant.ts'
import { patchMutant } from '../mutants/patched.ts'
import { MESH_MUTANTS } from './mutants.ts'

export const REGRESSION_MUTANTS: readonly Mutant[] = [
  patchMutant(
    'starts-uncommitted',
    'a task with a given ID starts before its creation is committed',
    CreationGate.prototype,
    'appliesTo',
    () => () => false,
    'flow-storm',
  ),
  patchMutant(
    'suspend-unseen',
    'the clock does not detect that the machine was suspended',
    MonotonicClock.prototype,
    'suspendedMsIn',
    () => () => 0,
    'task-crash',
  ),
  patchMutant(
    'ended-and-deleted',
    'a range is deleted while it holds a run outcome that no other node has received',
    HeldOutcomes.prototype,
    'hasInRange',
    () => () => false,
    'task-crash',
  ),
  patchMutant(
    'trace-53',
    'a new owner does not wait for previous owners to release the range',
    Activation.prototype,
    'hasReleased',
    () => () => true,
    'task-moves',
  ),
  patchMutant(
    'trace-65',
    'each new change postpones the retransmission of lost changes',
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
  patchMutant(
    'trace-69',
    'a replica skips the end of a task although its index has a record of the task',
    IndexReader.prototype,
    'isKnownAbsent',
    () => () => true,
    'task-rush',
  ),
  patchMutant(
    'activates-before-applying',
    'a new owner activates before it has applied all received changes to its records',
    RemoteChanges.prototype,
    'hasAllRecords',
    () => () => true,
    'task-crash',
  ),
  patchMutant(
    'trace-66',
    'a repair trusts a range state that was written after the lost data',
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
  patchMutant(
    'trace-67',
    'an owner announces its release of a range before its writes are synced',
    OutgoingMessages.prototype,
    'ownershipReleased',
    () => () => undefined,
    'task-crash',
  ),
  patchMutant(
    'trace-72',
    'a new owner does not wait for the changes of an owner that has released the range',
    PeerProgress.prototype,
    'noteRelease',
    () => () => undefined,
    'task-busy',
  ),
  patchMutant(
    'trace-73',
    'a range copy names the node of the previous attempt if the current attempt is not journaled yet',
    Takeover.prototype,
    'beforeCopy',
    () => () => undefined,
    'task-moves',
  ),
  patchMutant(
    'trace-74',
    'an owner continues after a long suspension without reactivating its ranges',
    RangeReplica.prototype,
    'reactivate',
    () => () => undefined,
    'task-crash',
  ),
  patchMutant(
    'trace-76',
    'a purged task that an isolated member has run is mistaken for a new task',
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
  patchMutant(
    'lease-at-startup',
    'a restarted node executes calls before it has heard from any member',
    QuorumContact.prototype,
    'viewChanged',
    viewChanged => {
      const started = new WeakSet<QuorumContact>()
      return function (this: unknown, view, memberNodes, replicas) {
        const contact = this as QuorumContact
        const nodes = [...(memberNodes as Iterable<string>)]
        viewChanged.call(contact, view, nodes, replicas)
        if (!started.has(contact)) contact.received(nodes[0] ?? '')
        started.add(contact)
      }
    },
    'strict-rush',
  ),
  patchMutant(
    'delayed-run-starts',
    'a forwarded strict run starts without a round trip to its owner',
    OwnerCheck.prototype,
    'appliesTo',
    () => () => false,
    'strict-lone',
  ),
  patchMutant(
    'blamed-for-downtime',
    'a run that was only due during a crash is blamed for the next crash',
    Recovery.prototype,
    'enter',
    original =>
      function (this: unknown, given, done, isRemote) {
        const run = given as LiveRun
        Object.defineProperty((this as Recovery).possibleStarts, 'isStable', { value: true })
        updateCrashMark(run, { stage: 'quarantined' })
        run.precaution = 'alone'
        original.call(this, run, done, isRemote)
      },
    'flow-crash',
  ),
]

/** Finds a mesh mutant or regression mutant by name. */
export function findMeshMutant(name: string | undefined): Mutant | undefined {
  return [...MESH_MUTANTS, ...REGRESSION_MUTANTS].find(each => each.name === name)
}

export function meshMutantNames(): string[] {
  return [...MESH_MUTANTS, ...REGRESSION_MUTANTS].map(({ name }) => name)
}
