/** Mutants inside the engine: each replaces a method by one with a bug. */

import type { DueRun } from '../../src/engine/dispatch/due-run.ts'
import { WorkerConnection } from '../../src/engine/dispatch/worker-connection.ts'
import { LocalLog } from '../../src/engine/runs/commit-log.ts'
import { ClaimGate } from '../../src/engine/runs/lifecycle/claims.ts'
import { Lifecycle } from '../../src/engine/runs/lifecycle.ts'
import type { LiveRecord } from '../../src/engine/runs/live-run.ts'
import { Occurrences } from '../../src/engine/runs/schedules/occurrences.ts'
import { Journal } from '../../src/engine/store/journal/journal.ts'
import { RequestLog } from '../../src/engine/store/requests/request-log.ts'
import { TaskStore } from '../../src/engine/store/task-store.ts'
import { DueLoader } from '../../src/engine/timers/due-loader.ts'
import { RecordTimers, WallClock } from '../../src/engine/timers/record-timers.ts'
import { TimingWheel } from '../../src/engine/timers/timing-wheel.ts'
import type { Update } from '../../src/model/task/change.ts'
import { Definition } from '../../src/model/task/definition.ts'
import { type Run, TaskRecord } from '../../src/model/task/record.ts'
import { MESSAGE } from '../../src/model/wire/frame.ts'
import type { Mutant } from './mutant.ts'
import { combineMutants, patchMutant } from './patched.ts'

export const ENGINE_MUTANTS: readonly Mutant[] = [
  patchMutant(
    'replay-trusts-index',
    'replay assumes that an index record already includes all journal entries',
    TaskRecord.prototype,
    'includes',
    () => () => true,
    'spill',
  ),
  patchMutant(
    'requests-forgotten',
    'a repeated request is executed again',
    RequestLog.prototype,
    'find',
    () => () => undefined,
  ),
  patchMutant(
    'horizon-holds-nothing',
    'a flush evicts records that are due before the horizon',
    DueLoader.prototype,
    'covers',
    () => () => false,
    'calm',
  ),
  patchMutant(
    'early-clock',
    'the scheduler is 30 ms ahead of the wall clock',
    WallClock.prototype,
    'now',
    now => {
      return function (this: unknown) {
        return (now.call(this) as number) + 30
      }
    },
    'calm',
  ),
  patchMutant(
    'recurrence-from-now',
    'the next occurrence is computed from the current time instead of the previous occurrence',
    Occurrences.prototype,
    'recurrence',
    (recurrence, { clock }) => {
      return function (this: unknown, ...args) {
        const found = recurrence.apply(this, args) as { next(after: number): number | undefined } | undefined
        const [record] = args as [TaskRecord]
        const { schedule } = record.definition
        if (found === undefined || schedule.kind !== 'every') return found
        return { next: (after: number) => Math.max(after, clock.now()) + schedule.everyMs }
      }
    },
    'calm',
  ),
  patchMutant(
    'first-occurrence-uncounted',
    'the first occurrence of a task does not count towards its `max`',
    Occurrences.prototype,
    'openDueRuns',
    openDueRuns => {
      const seen = new WeakSet<TaskRecord>()
      return function (this: unknown, ...args) {
        const [record] = args as [TaskRecord]
        if (record.fired === 1 && record.definition.recurring && !seen.has(record)) {
          seen.add(record)
          record.fired = 0
        }
        return openDueRuns.apply(this, args)
      }
    },
    'calm',
  ),
  patchMutant(
    'retries-replaced',
    'replacing a definition drops its pending retries',
    TaskRecord.prototype,
    'replace',
    replace => {
      return function (this: unknown, ...args) {
        const record = this as TaskRecord
        replace.apply(record, args)
        record.runs = record.runs.filter(({ state }) => state !== 'retrying')
      }
    },
    'calm',
  ),
  patchMutant(
    'claim-not-awaited',
    'a strict attempt starts before its claim is on the disk',
    ClaimGate.prototype,
    'enter',
    claim => {
      return function (this: unknown, ...args) {
        const { committed } = LocalLog.prototype
        LocalLog.prototype.committed = (_, done): void => done(undefined, 1)
        try {
          claim.apply(this, args)
        } finally {
          LocalLog.prototype.committed = committed
        }
      }
    },
    'stall',
  ),
  patchMutant(
    'constant-fence',
    'every attempt has the same fence',
    Journal.prototype,
    'nextN',
    () => () => 1,
    'all',
  ),
  combineMutants(
    'cancel-in-memory',
    'a cancellation journals its request ID, but not the cancellation itself',
    'crash',
    [
      patchMutant('updated', '', TaskStore.prototype, 'updated', updated => {
        return function (this: unknown, ...args) {
          const [record, update] = args as [TaskRecord, Update]
          if (update.register !== 'cancelled') return updated.apply(this, args)
          updated.call(this, record, { request: update.request })
          record.gone = true
        }
      }),
      // Hide the cancelled record in memory, although it is still on disk.
      patchMutant('peek', '', TaskStore.prototype, 'peek', peek => {
        return function (this: unknown, ...args) {
          const found = peek.apply(this, args)
          return found instanceof TaskRecord && found.gone ? 'absent' : found
        }
      }),
    ],
  ),
  patchMutant(
    'keys-ignored',
    'scheduling with an existing key replaces the task instead of keeping it',
    Definition.prototype,
    'ifAbsent',
    () => () => false,
    'calm',
  ),
  patchMutant(
    'key-free-once-due',
    'a key counts as free once its task is due, even if the task has not run',
    Definition.prototype,
    'ifAbsent',
    (ifAbsent, { clock }) => {
      return function (this: unknown) {
        return ifAbsent.call(this) === true && (this as Definition).at > clock.now()
      }
    },
    'calm',
  ),
  patchMutant(
    'horizon-after-cursor',
    'the horizon advances only after the index scan, so records flushed during the scan are missed',
    DueLoader.prototype,
    'covers',
    () => {
      return function (this: unknown, ...args) {
        return (args[1] as number) < (this as DueLoader<Run>).loadedUntil
      }
    },
    'calm',
  ),
  restartedDelayMutant(),
  patchMutant(
    'wheel-turn-too-many',
    "timers in the last slot of the wheel's second level fire one rotation late",
    TimingWheel.prototype,
    'add',
    add => {
      return function (this: unknown, ...args) {
        const [due, item] = args as [number, unknown]
        const isLast = Math.floor(due / WHEEL_SLOTS) % WHEEL_SLOTS === WHEEL_SLOTS - 1
        return add.call(this, isLast ? due + WHEEL_SLOTS ** 2 : due, item)
      }
    },
    'calm',
  ),
  patchMutant(
    'credit-leak',
    'a finished attempt occasionally does not release its credit',
    WorkerConnection.prototype,
    'handleMessage',
    (handleMessage, { random }) => {
      return function (this: unknown, ...args) {
        const isOutcome = args[0] === MESSAGE.outcomes
        const [credit] = isOutcome && random.float() < 0.05 ? (this as Connection).credits.values() : []
        if (credit !== undefined) credit.usage.used++
        return handleMessage.apply(this, args)
      }
    },
    'calm',
  ),
  patchMutant(
    'lost-means-started',
    'a lost at-most-once attempt is retried',
    Lifecycle.prototype,
    'adopt',
    adopt => {
      return function (this: unknown, ...args) {
        const [record] = args as [LiveRecord]
        for (const run of record.runs)
          if (run.state === 'running' && run.place === 'idle') run.state = 'queued'
        return adopt.apply(this, args)
      }
    },
  ),
  patchMutant(
    'closed-forgotten',
    'the watermark of finished occurrences is not stored',
    TaskRecord.prototype,
    'close',
    () => {
      return function (this: unknown) {
        const record = this as TaskRecord
        record.runs = record.runs.filter(
          run => run.endedAt === 0 || run.state === 'queued' || run.state === 'running',
        )
      }
    },
  ),
  patchMutant(
    'timers-left',
    'stopping the engine does not cancel its timers',
    RecordTimers.prototype,
    'stop',
    () => () => undefined,
    'calm',
  ),
]

/** Slots per level of the timing wheel. */
const WHEEL_SLOTS = 256

type Connection = WorkerConnection<DueRun>

/** A mutant that makes a one-off task wait for its full delay again after a restart. */
function restartedDelayMutant(): Mutant {
  const startedAt = new WeakMap<object, number>()
  return combineMutants(
    'remaining-delay-stored',
    'a due time is stored as a delay, which starts again after a restart',
    'crash',
    [
      patchMutant('start', '', RecordTimers.prototype, 'start', (start, { clock }) => {
        return function (this: unknown) {
          startedAt.set(this as object, clock.now())
          return start.call(this)
        }
      }),
      patchMutant('arm', '', RecordTimers.prototype, 'arm', arm => {
        return function (this: unknown, ...args) {
          const [record, at] = args as [TaskRecord, number]
          const { madeAt, recurring } = record.definition
          const lostMs = Math.max(0, (startedAt.get(this as object) ?? 0) - madeAt)
          return arm.call(this, record, recurring || record.runs.length > 0 ? at : at + lostMs)
        }
      }),
    ],
  )
}
