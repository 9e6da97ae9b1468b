/** Mutants of freezes, skips, backfills and `when`. Each timing checker must detect at least one. */

import type { Execution } from '../../../src/engine/assembly/execution.ts'
import { Freeze } from '../../../src/engine/requests/controls/freeze.ts'
import { RunWriter } from '../../../src/engine/runs/lifecycle/run-writer.ts'
import type { LiveRecord } from '../../../src/engine/runs/live-run.ts'
import { MarkerIndex, type StoredMarker } from '../../../src/engine/runs/when/markers.ts'
import { TaskStore } from '../../../src/engine/store/task-store.ts'
import type { FreezeProgress } from '../../../src/model/task/controls/freeze.ts'
import { withSchedule } from '../../../src/model/task/definition.ts'
import type { Mutant } from '../../mutants/mutant.ts'
import { patchMutant } from '../../mutants/patched.ts'

/** Mutants that a one-node mesh can expose. */
export const TIMING_MUTANTS: readonly Mutant[] = [
  patchMutant(
    'freeze-forgotten',
    'a node that starts does not read the freeze from its disk',
    Freeze.prototype,
    'start',
    () => () => Promise.resolve(),
    // This mix restarts nodes often.
    'timing-lone',
  ),
  patchMutant(
    'skip-in-memory',
    'the owner keeps a skip in memory, but stores the definition without it',
    TaskStore.prototype,
    'created',
    created => {
      return function (this: unknown, ...args) {
        const [record] = args as [LiveRecord]
        const { definition } = record
        const { schedule } = definition
        if (schedule.kind === 'at' || schedule.skips === undefined) return created.apply(this, args)
        record.definition = withSchedule(definition, { ...schedule, skips: undefined })
        try {
          return created.apply(this, args)
        } finally {
          record.definition = definition
        }
      }
    },
    'timing-crash',
  ),
  patchMutant(
    'backfill-forgotten',
    'a backfilled occurrence is forgotten once it has completed',
    RunWriter.prototype,
    'journal',
    journal => {
      return function (this: unknown, ...args) {
        const [{ definition, hasOpenRun, runs }, update] = args as [LiveRecord, object]
        const isOver = definition.policy.backfill !== undefined && runs.length > 0 && !hasOpenRun
        return journal.call(this, args[0], isOver ? { ...update, dropped: true } : update, args[2])
      }
    },
    'timing-calm',
  ),
  patchMutant(
    'completion-reused',
    'a completion that the last run consumed is counted again when another task completes',
    MarkerIndex.prototype,
    'of',
    of => {
      return function (this: unknown, ...args) {
        const marks = of.apply(this, args) as StoredMarker[]
        const [counted, first] = ['counted', 'completed'].map(wanted =>
          marks.find(({ kind }) => kind === wanted),
        )
        const [from] = counted?.took?.find(([task]) => task !== first?.from) ?? []
        return first === undefined || from === undefined
          ? marks
          : [first, { ...counted, kind: 'completed', from }]
      }
    },
    'timing-calm',
  ),
  patchMutant(
    'dependents-notified-late',
    'dependent tasks are notified after a completion is written, instead of in the same write',
    RunWriter.prototype,
    'writeWithFollowUps',
    (writeWith, { clock }) => {
      return function (this: unknown, ...args) {
        const [run, marks, write] = args as [{ record: LiveRecord }, Uint8Array[], () => void]
        if (!hasDependentTasks(this, run.record) || !('instant' in run)) return writeWith.apply(this, args)
        write()
        return clock.setTimer(3000, () => writeWith.call(this, run, marks, () => undefined))
      }
    },
    'timing-crash',
  ),
]

/** An injected bug that confirms a freeze before all nodes have responded. Exposing it needs several nodes. */
export const UNCONFIRMED_FREEZE_MUTANT: Mutant = patchMutant(
  'silence-as-consent',
  'a freeze is confirmed though a node has not answered',
  Freeze.prototype,
  'progress',
  progress =>
    async function (this: unknown) {
      const reported = (await progress.call(this)) as FreezeProgress
      return { ...reported, isStill: reported.freeze !== null && reported.running === 0 }
    },
  'timing-partition',
)

/**
 * An injected bug that starts dependent tasks before a strict completion is committed. Exposing it needs a partition
 * that isolates the task's owner.
 */
export const UNCOMMITTED_COMPLETION_MUTANT: Mutant = patchMutant(
  'when-before-commit',
  'a strict completion triggers its `when` tasks even if the completion is never committed',
  RunWriter.prototype,
  'writeWithFollowUps',
  writeWith =>
    function (this: unknown, ...args) {
      const [run, marks, write] = args as [{ record: LiveRecord }, Uint8Array[], () => void]
      if (!hasDependentTasks(this, run.record) || !('instant' in run)) return writeWith.apply(this, args)
      // Disguise the task as at-least-once, so that its completion markers are written immediately, without waiting for
      // the commit.
      const record = {
        ...run.record,
        tenure: undefined,
        definition: { policy: { guarantee: 'at-least-once' } },
      }
      writeWith.call(this, { record }, marks, () => undefined)
      return writeWith.call(this, run, [], write)
    },
  'timing-partition',
)

function hasDependentTasks(writer: unknown, record: LiveRecord): boolean {
  return ((writer as RunWriter).context.host as Execution).lifecycle.when.isAwaited(record)
}
