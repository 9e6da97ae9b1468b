/** Responds to the questions of the family check (family-check.ts), at the owner of the parent or of the child. */

import { parseRunId, runIdOf } from '../../../model/task/ids/ids.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import {
  type FamilyState,
  hasAbandonedChild,
  listsAsAttached,
  wasRetriedFor,
} from '../../../model/task/steps/family.ts'
import { isTaskFinished } from '../../../model/task/transitions.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import type { RunContext } from '../lifecycle/host.ts'
import { readStoredRuns } from './stored-run.ts'

export async function childStateOf(
  { store, ownership }: RunContext,
  { id, again, key }: CallRequest<'child-state'>,
): Promise<FamilyState> {
  const ids = again === undefined ? [id] : [id, again]
  const records = await store.loadStored(ids)
  const [own, retried] = records.map(record => (record && !isTaskFinished(record) ? record : undefined))
  if (own !== undefined) return 'open'
  // If a merge has discarded the retry, the parent must repeat it once the surviving child has failed.
  if (retried !== undefined) return wasRetriedFor(retried.runs.at(-1)?.steps, key) ? 'open' : 'unsure'
  if (ids.some((each, i) => (records[i]?.life ?? store.lastGenerationOf(each)) !== undefined)) return 'ended'
  return ownership().mayLackChanges(store.rangeOf(id)) ? 'unsure' : 'absent'
}

/** `open` means that the child may continue. */
export async function parentStateOf(
  { store, ownership, host }: RunContext,
  { id, life, instant, child, key, isAttached }: CallRequest<'parent-state'>,
): Promise<FamilyState> {
  const { record, runs } = await readStoredRuns(store, id)
  // Concurrent generations of a parent share their children, so a later generation counts too.
  const found = runs.find(each => each.life >= life && each.run.instant === instant)
  const steps = found?.run.steps
  if (found !== undefined && found.end === undefined) {
    if (!isAttached || record === undefined || steps === undefined) return 'open'
    const runId = runIdOf(id, record.life, record.firstLife, instant)
    return hasAbandonedChild(runId, steps, child, key) ? 'ended' : 'open'
  }
  if (!isAttached && !listsAsAttached(steps, child, key)) return 'open'
  if (found?.end === 'completed' || found?.end === 'cancelled') return 'ended'
  if (found === undefined && record !== undefined && record.nextAt <= instant) return 'open'
  const isSuperseded = (record?.life ?? runs[0]?.life ?? life) > life
  if (found === undefined && isSuperseded) return 'ended'

  // Another node may have retried the failed run, or may have the only copy of the run.
  if (ownership().mayLackChanges(store.rangeOf(id))) return 'unsure'
  const atReplicas = await host.runsAtReplicas(id)
  const copies = atReplicas.runs.filter(run => parseRunId(run.id)?.instant === instant)
  if (!atReplicas.isWhole || copies.some(({ state }) => !isRunEnd(state))) return 'unsure'
  const isPruned = record?.life === life && instant <= record.closed
  return found !== undefined || copies.length > 0 || isPruned ? 'ended' : 'absent'
}
