/**
 * Mutants that break a guarantee during a network partition. They run with `partitions: 'available'`, because a minority
 * would otherwise reject most calls before they reach the injected bug.
 */

import { IntentStore } from '../../../src/engine/mesh/ranges/intents.ts'
import { Owners } from '../../../src/engine/mesh/ranges/owners.ts'
import { Proposals } from '../../../src/engine/mesh/ranges/proposals.ts'
import { ActionCorrector } from '../../../src/engine/runs/repair/action-corrector.ts'
import { MeshRecords } from '../../../src/engine/store/mesh-records.ts'
import { Drafts, type RangeDrafts } from '../../../src/engine/store/strict/drafts.ts'
import type { Update } from '../../../src/model/task/change.ts'
import { isFollowUpId } from '../../../src/model/task/ids/derived-ids.ts'
import type { Run, TaskRecord } from '../../../src/model/task/record.ts'
import { EpochHolder } from '../../../src/protocols/consensus/epoch-holder.ts'
import type { RangeReplica } from '../../../src/protocols/replication/range/range-replica.ts'
import type { Mutant } from '../../mutants/mutant.ts'
import { combineMutants, patchMutant } from '../../mutants/patched.ts'
import { DECISIONS_MIX } from '../mixes.ts'

const AUDIT_FAULT_MIX = 'strict-audit'

/**
 * Decides whether a mutant applies a change without committing it. `update` is undefined if the change creates the
 * task.
 */
type ChangeSelector = (record: TaskRecord, update: Update | undefined) => boolean

const selectRunUpdates =
  (matches: (run: Run) => boolean): ChangeSelector =>
  (_, update) =>
    update?.runs?.some(matches) === true

export const AUDIT_MUTANTS: readonly Mutant[] = [
  uncommittedWriteMutant(
    'void-follow-up',
    'the follow-ups of a completion',
    ({ id }, update) => !update && isFollowUpId(id),
  ),
  uncommittedWriteMutant(
    'void-creation',
    'a retried creation',
    ({ id }, update) => !update && !isFollowUpId(id),
  ),
  uncommittedWriteMutant(
    'void-miss',
    'a missed deadline',
    selectRunUpdates(({ state }) => state === 'missed'),
  ),
  uncommittedWriteMutant(
    'void-step',
    'a step result',
    selectRunUpdates(({ state, steps }) => state === 'running' && steps !== undefined),
  ),
  uncommittedWriteMutant(
    'void-trigger',
    'a triggered run',
    selectRunUpdates(({ state, manual }) => manual && state === 'queued'),
  ),
  uncommittedWriteMutant(
    'void-completion',
    'a completion',
    selectRunUpdates(({ state }) => state === 'completed'),
  ),
  patchMutant(
    'unmarked',
    'a strict change is published once it has its replicas, without a Raft commit',
    EpochHolder.prototype,
    'commit',
    () => request => (request as Parameters<EpochHolder['commit']>[0]).committed(),
    AUDIT_FAULT_MIX,
  ),
  patchMutant(
    'epochless',
    'a new owner serves strict tasks without waiting for the committed changes',
    IntentStore.prototype,
    'catchUp',
    catchUp =>
      function (this: unknown, replica) {
        return catchUp.call(this, replica, new Map())
      },
    'strict-partition',
  ),
  patchMutant(
    'pause-not-inherited',
    'a merge after a partition loses the latest pause, cancel, skip or replacement',
    ActionCorrector.prototype,
    'check',
    () => () => undefined,
    DECISIONS_MIX,
  ),
  patchMutant(
    'notice-dropped',
    'an owner assumes that it has all changes, so it drops early notices and logs no requests',
    Owners.prototype,
    'mayLackChanges',
    () => () => false,
    DECISIONS_MIX,
  ),
]

/**
 * Creates a mutant in which an isolated owner keeps working, and applies the selected changes even if their commit
 * fails.
 */
function uncommittedWriteMutant(name: string, what: string, selects: ChangeSelector): Mutant {
  let catchingUp: { readonly intents: IntentStore; readonly replica: RangeReplica }
  const tenures = new WeakMap<object, typeof catchingUp>()
  /**
   * An extra writer ID (actor) per node for its uncommitted changes, so that their sequence numbers do not collide with
   * those of regular changes.
   */
  const actors = new WeakMap<object, number>()
  const leak = (method: 'created' | 'updated'): Mutant =>
    patchMutant(method, '', Drafts.prototype, method, propose => {
      return function (this: unknown, ...args) {
        const [drafts, record, update] = args as [RangeDrafts<Run>, TaskRecord, Update | undefined]
        const { out } = drafts.current
        const start = out.position
        propose.apply(this, args)
        if (!selects(record, update)) return
        const bytes = new Uint8Array(out.view().subarray(start))
        const { intents, replica } = tenures.get(drafts) as typeof catchingUp
        const actor = actors.get(this as object) as number
        drafts.after(fate => {
          if (fate === 'committed' || !replica.acceptsOutcomes) return
          intents.publish(replica, { actor, n: replica.applied.of(actor) + 1, count: 1, bytes })
        }, true)
      }
    })
  return combineMutants(name, `an isolated owner applies ${what} without a commit`, AUDIT_FAULT_MIX, [
    patchMutant('isStalled', '', Proposals.prototype, 'isStalled', () => () => false),
    patchMutant('newActor', '', MeshRecords.prototype, 'newActor', newActor => {
      return function (this: unknown) {
        const { drafts } = this as MeshRecords<Run>
        if (!actors.has(drafts)) actors.set(drafts, newActor.call(this) as number)
        return newActor.call(this)
      }
    }),
    // Remember the replica for `open`, which a new owner calls immediately after catching up.
    patchMutant('catchUp', '', IntentStore.prototype, 'catchUp', catchUp => {
      return function (this: unknown, ...args) {
        catchingUp = { intents: this as IntentStore, replica: args[0] as RangeReplica }
        return catchUp.apply(this, args)
      }
    }),
    patchMutant('open', '', Drafts.prototype, 'open', open => {
      return function (this: unknown, ...args) {
        const drafts = open.apply(this, args) as object
        tenures.set(drafts, catchingUp)
        return drafts
      }
    }),
    leak('created'),
    leak('updated'),
  ])
}
