/**
 * Mutants (injected bugs) for mesh simulations with tasks. One mutant at a time is applied to all engines, and the
 * checkers must detect it. Some can be detected on a single node, and others need replication.
 */

import { Subscribers } from '../../src/engine/requests/request-router.ts'
import { FollowUps } from '../../src/engine/requests/schedule/follow-ups.ts'
import { Lifecycle } from '../../src/engine/runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../../src/engine/runs/live-run.ts'
import { Occurrences } from '../../src/engine/runs/schedules/occurrences.ts'
import { ChildTasks } from '../../src/engine/runs/steps/children.ts'
import { StepRecorder } from '../../src/engine/runs/steps/steps.ts'
import { Takeover } from '../../src/engine/runs/takeover.ts'
import { ChangeApplier } from '../../src/engine/store/change-applier.ts'
import { OverdueCounts } from '../../src/engine/store/counts/overdue-counts.ts'
import { TaskCounts } from '../../src/engine/store/counts/task-counts.ts'
import { RunHistoryStore } from '../../src/engine/store/history/run-history.ts'
import { MeshRequestLog } from '../../src/engine/store/requests/mesh-request-log.ts'
import { invariant } from '../../src/errors.ts'
import { hexOf } from '../../src/lib/bytes.ts'
import type { Change } from '../../src/model/task/change.ts'
import type { Run, TaskRecord } from '../../src/model/task/record.ts'
import { recurrenceOf } from '../../src/model/task/schedule/recurrence.ts'
import type { StepEntry } from '../../src/model/task/steps/entries.ts'
import { Steps } from '../../src/model/task/steps/steps.ts'
import { decodeSteps } from '../../src/model/wire/steps.ts'
import { Detector } from '../../src/protocols/membership/detector.ts'
import { Suspicion } from '../../src/protocols/membership/suspicion.ts'
import type { MemberRecord } from '../../src/protocols/membership/view.ts'
import { Acknowledgements, type AckView } from '../../src/protocols/replication/acknowledgements.ts'
import { FollowUpDelivery } from '../../src/protocols/replication/follow-up-delivery.ts'
import type { ReplicationMessage } from '../../src/protocols/replication/messages.ts'
import { RangeReplica } from '../../src/protocols/replication/range/range-replica.ts'
import { VersionVector } from '../../src/protocols/replication/version-vector.ts'
import { ENGINE_MUTANTS } from '../mutants/engine-mutants.ts'
import type { Mutant } from '../mutants/mutant.ts'
import { combineMutants, patchMutant } from '../mutants/patched.ts'
import { STORAGE_MUTANTS } from '../mutants/storage-mutants.ts'
import { AUDIT_MUTANTS } from './audit/audit-mutants.ts'
import { DECISION_MUTANTS } from './decisions/decision-mutants.ts'
import { FLOW_MUTANTS } from './flow/flow-mutants.ts'
import { PERIOD_MUTANTS } from './timing/periods.ts'
import {
  TIMING_MUTANTS,
  UNCOMMITTED_COMPLETION_MUTANT,
  UNCONFIRMED_FREEZE_MUTANT,
} from './timing/timing-mutants.ts'

/** Reuses a standalone mutant with a mesh mix, optionally under another name. */
function fromStandalone(name: string, mix: string, as = name): Mutant {
  const mutant = [...STORAGE_MUTANTS, ...ENGINE_MUTANTS].find(each => each.name === name)
  invariant(mutant !== undefined, `the mutant ${name} does not exist`)
  return { ...mutant, name: as, mix }
}

const SINGLE_NODE_MUTANTS: readonly Mutant[] = [
  fromStandalone('ack-before-sync', 'task-disks'),
  patchMutant(
    'deletion-uncounted',
    'a task still counts after its record was deleted',
    TaskCounts.prototype,
    'delete',
    () => () => undefined,
    'backlog',
  ),
  patchMutant(
    'overdue-counted-twice',
    'a due task still counts as queued after it was loaded',
    OverdueCounts.prototype,
    'loaded',
    () => () => undefined,
    'backlog',
  ),
  fromStandalone('no-sync', 'task-disks'),
  fromStandalone('early-clock', 'task-calm', 'early-fire'),
  fromStandalone('recurrence-from-now', 'task-calm'),
  patchMutant(
    'requests-forgotten',
    'a repeated request is executed again',
    MeshRequestLog.prototype,
    'find',
    () => () => undefined,
    'task-crash',
  ),
  patchMutant(
    'dst-ignored',
    'the dst option is ignored: times in a gap are always skipped, and times in an overlap run once',
    Occurrences.prototype,
    'recurrence',
    recurrence => {
      return function (this: unknown, ...args) {
        const { schedule, id } = (args[0] as TaskRecord).definition
        if (schedule.kind !== 'cron') return recurrence.apply(this, args)
        return recurrenceOf({ ...schedule, dst: { gap: 'skip', overlap: 'first' } }, id)
      }
    },
    'task-night',
  ),
  patchMutant(
    'follow-ups-dropped',
    'a completion is stored, but its follow-ups are not created',
    FollowUps.prototype,
    'followUp',
    () => () => undefined,
    'task-calm',
  ),
]

const WORKFLOW_MUTANTS: readonly Mutant[] = [
  patchMutant(
    'step-result-before-write',
    'a handler receives a step result before the result is written',
    StepRecorder.prototype,
    'onStepMessage',
    (original, { clock }) => {
      return function (this: unknown, ...args) {
        const [run, bytes] = args as [LiveRun, Uint8Array]
        const { number } = decodeSteps(bytes)
        if (number === 0) return original.apply(this, args)
        const { handle } = run
        ;(this as StepRecorder).acknowledge(run, number)
        clock.setTimer(300, () => {
          if (run.handle === handle && !run.record.gone) original.apply(this, args)
        })
      }
    },
    'task-crash',
  ),
  patchMutant(
    'parent-not-notified',
    'a parent is not notified when its child task ends',
    ChildTasks.prototype,
    'ended',
    () => () => true,
    'task-calm',
  ),
  patchMutant(
    'late-step-dropped',
    'a step that finishes after its run was cancelled is left out of the cleanup',
    StepRecorder.prototype,
    'onStepMessage',
    original =>
      function (this: unknown, run, bytes, isLate) {
        if (isLate !== true) original.call(this, run, bytes)
      },
    'task-calm',
  ),
  patchMutant(
    'failed-child-restarted',
    'retrying a parent restarts its failed child from scratch instead of resuming it',
    ChildTasks.prototype,
    'executeRetryRequest',
    // Inject the bug in only half of the retries. Otherwise the child would never succeed, and its parent would retry
    // until the simulation times out.
    (askAgain, { random }) =>
      function (this: unknown, ...args) {
        return random.float() < 0.5 && askAgain.apply(this, args)
      },
    'task-calm',
  ),
  patchMutant(
    'message-taken-twice',
    'a received message is not marked as consumed',
    Steps.prototype,
    'take',
    take => {
      return function (this: unknown, ...args) {
        const [{ kind, state }] = args as [StepEntry]
        return (kind !== 'message' || state === 'open') && take.apply(this, args)
      }
    },
    'task-calm',
  ),
  patchMutant(
    'waits-not-adopted',
    'a new or restarted owner does not wake waiting runs',
    Lifecycle.prototype,
    'adopt',
    adopt => {
      return function (this: unknown, ...args) {
        const [{ runs }] = args as [LiveRecord]
        if (!runs.some(({ state }) => state === 'waiting')) adopt.apply(this, args)
      }
    },
    'task-crash',
  ),
]

const MULTI_NODE_MUTANTS: readonly Mutant[] = [
  patchMutant(
    'past-runs-of-others-dropped',
    "a member's run history omits the runs that other members finished",
    RunHistoryStore.prototype,
    'add',
    add => {
      return function (this: unknown, ...args) {
        const { nodesByStartId: startNodes } = this as RunHistoryStore
        const { actor } = args[1] as Run
        return hexOf(startNodes.of(actor)) === hexOf(startNodes.own) && add.apply(this, args)
      }
    },
    'task-crash',
  ),
  patchMutant(
    'take-over-not-armed',
    'a node that takes over a range sets no timers for its tasks',
    Takeover.prototype,
    'endTurn',
    () => () => undefined,
    'task-crash',
  ),
  patchMutant(
    'lost-attempt-not-restarted',
    'an attempt on a dead node is not restarted',
    Takeover.prototype,
    'restartLost',
    () => () => undefined,
    'task-crash',
  ),
  patchMutant(
    'cancel-not-applied',
    'a replicated cancellation is journaled and confirmed, but not applied',
    ChangeApplier.prototype,
    'change',
    change => {
      return function (this: unknown, ...args) {
        const [range, actor, n, original, now] = args as Parameters<ChangeApplier<Run>['change']>
        const isCancel = original.register?.what === 'cancelled'
        const mutated: Change = isCancel
          ? { ...original, register: undefined, dropped: false, runs: [] }
          : original
        return change.call(this, range, actor, n, mutated, now)
      }
    },
    'task-crash',
  ),
  patchMutant(
    'outbox-not-relayed',
    'a follow-up for another range is never delivered',
    FollowUpDelivery.prototype,
    'send',
    () => () => undefined,
    'task-calm',
  ),
  patchMutant(
    'ack-at-w-1',
    'a change is acknowledged with one replica fewer than the write quorum',
    Acknowledgements.prototype,
    'settle',
    settle => {
      return function (this: unknown, ...args) {
        const [view] = args as [AckView]
        const { list, former } = view
        const fewer: AckView = {
          list,
          former,
          quorum: view.quorum - 1,
          isLive: store => view.isLive(store),
          confirmed: store => view.confirmed(store),
          isDurable: store => view.isDurable(store),
        }
        return settle.call(this, fewer)
      }
    },
    'task-lone',
  ),
  patchMutant(
    'gap-accepted',
    'a change is applied although its predecessors and causal dependencies are missing',
    RangeReplica.prototype,
    'receive',
    receive => {
      return function (this: unknown, ...args) {
        const replica = this as RangeReplica
        const message = args[1] as ReplicationMessage
        if (message.type === 'append' && replica.role !== 'deleting') {
          const before = message.batches.flatMap(({ actor, n, after }) => [...after, { actor, n: n - 1 }])
          for (const dot of before)
            if (dot.n > replica.applied.of(dot.actor))
              replica.applied = replica.applied.join(VersionVector.from([dot]))
        }
        return receive.apply(this, args)
      }
    },
    'task-crash',
  ),
  {
    ...patchMutant(
      'sessions-left',
      'the session of a disconnected client or node is never removed',
      Subscribers.prototype,
      'remove',
      () => () => undefined,
      'task-crash',
    ),
    minutes: 300,
  },
  combineMutants(
    'never-refuted',
    'a suspected member is marked unreachable even if it refutes the suspicion',
    'gentle',
    [
      patchMutant('withdraw', '', Suspicion.prototype, 'withdraw', () => () => false),
      patchMutant('startedAt', '', Suspicion.prototype, 'startedAt', () => () => Number.POSITIVE_INFINITY),
      // A suspected node refutes the suspicion by gossiping that it is live. Make that message look outdated, so that it
      // is ignored.
      patchMutant('changed', '', Detector.prototype, 'changed', changed => {
        return function (this: unknown, ...args) {
          const [record] = args as [MemberRecord]
          return changed.call(this, record.state === 'live' ? { ...record, boot: 0, incarnation: 0 } : record)
        }
      }),
    ],
  ),
]

export const MESH_MUTANTS: readonly Mutant[] = [
  ...SINGLE_NODE_MUTANTS,
  ...WORKFLOW_MUTANTS,
  ...FLOW_MUTANTS,
  ...TIMING_MUTANTS,
  ...PERIOD_MUTANTS,
  UNCOMMITTED_COMPLETION_MUTANT,
  UNCONFIRMED_FREEZE_MUTANT,
  ...AUDIT_MUTANTS.map(mutant => ({ ...mutant, partitions: 'available' as const })),
  ...DECISION_MUTANTS,
  ...MULTI_NODE_MUTANTS,
]
