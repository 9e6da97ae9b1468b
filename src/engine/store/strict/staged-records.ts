/**
 * Writes and finds staged records. The commit protocol for strict tasks stores its temporary data in these internal
 * task records, so that normal replication carries the data (model/task/staged.ts).
 */

import { type Run, TaskRecord } from '../../../model/task/record.ts'
import {
  type StagedItem,
  type StagedKind,
  stagedDefinitions,
  stagedItems,
  stagedPrefix,
} from '../../../model/task/staged.ts'
import type { TaskStore } from '../task-store.ts'

/** The size of the first page read from the index. It is small, because most ranges have no staged records. */
const FIRST_PAGE_SIZE = 16

/**
 * Stores temporary data of the strict commit protocol in one or more internal records, and returns them. `now` is in
 * epoch ms.
 */
export function writeStagedItem<R extends Run>(
  store: TaskStore<R>,
  range: number,
  { kind, key, bytes }: { readonly kind: StagedKind; readonly key: string; readonly bytes: Uint8Array },
  now: number,
): TaskRecord<R>[] {
  const prefix = stagedPrefix(range, store.identity.meta.ranges, kind)
  const actor = store.actorOf(store.changeTargetIn(range, false))
  // All items of one writer share a request id, so they do not fill the request log.
  const caller = store.actors.startIdOf(actor)
  const input = { prefix, kind, key, bytes, now: Math.floor(now), caller, n: range }
  return stagedDefinitions(input).map(definition => {
    const record = new TaskRecord<R>(definition.id, range, 1, true, definition)
    record.hlc = definition.madeAt * 1000
    record.actor = actor
    store.created(record)
    return record
  })
}

export function removeStagedItem<R extends Run>(store: TaskStore<R>, parts: readonly TaskRecord<R>[]): void {
  for (const part of parts) if (!store.workingCopyOf(part).gone) store.updated(part, { dropped: true })
}

/** Returns the range's staged items of one kind from memory. An item is included until its removal is committed. */
export function findStagedItems<R extends Run>(
  store: TaskStore<R>,
  range: number,
  kind: StagedKind,
): StagedItem<TaskRecord<R>>[] {
  return stagedItems(store.stagedRecordsIn(range), kind)
}

/** Loads the range's staged records from the index. They stay in memory afterwards. */
export async function loadStaged<R extends Run>(store: TaskStore<R>, range: number): Promise<void> {
  const prefix = stagedPrefix(range, store.identity.meta.ranges)
  for (let [after, limit] = [prefix, FIRST_PAGE_SIZE]; after.startsWith(prefix); limit *= 2) {
    const { heads, isLast } = await store.mesh.pageOf(range, after, limit)
    if (isLast) return
    after = heads.at(-1)?.id ?? ''
  }
}
