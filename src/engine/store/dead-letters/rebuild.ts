/**
 * Rebuilds the dead letter index of a store that an earlier release has used, or that has just joined a mesh.
 *
 * Earlier releases keep a recent result for each dead task. Every dead task therefore has a recent result or an index
 * entry, and the other tasks need not be read. An interrupted rebuild is safe to repeat.
 */

import { tryDecode } from '../../../lib/bytes.ts'
import { Run } from '../../../model/task/record.ts'
import type { StoreOp } from '../../../ports/store.ts'
import { decodeEndedRun } from '../history/ended-run.ts'
import { taskStateOf } from '../history/recent-results.ts'
import { keysWithPrefix, rangeOfKey, taskIdOf, taskKey } from '../keys.ts'
import type { Memtable } from '../memtable.ts'
import { pagesOf } from '../pages.ts'
import { decodeSnapshot } from '../record-codec.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { deadLetterOf, putDeadLetter } from './entry.ts'

type Layout = Pick<Memtable<Run>, 'rangeOf' | 'replicated'>

/** Records are read with their payloads, so this bounds the memory. */
const RECORDS_PER_READ = 50

/** Returns the number of entries in each partition. */
export async function rebuildIndex(store: RetryingStore, layout: Layout): Promise<Map<number, number>> {
  const entries = { ...keysWithPrefix('f'), values: false }
  for await (const page of pagesOf(store, entries, RECORDS_PER_READ)) {
    const ids = page.map(([key]) => taskIdOf(key))
    const deletions = page.map(([key]): StoreOp => ({ type: 'del', key }))
    await store.write([...deletions, ...(await putsOfDeadTasks(store, layout, ids))], false)
  }
  for await (const page of pagesOf(store, keysWithPrefix('r'), RECORDS_PER_READ)) {
    const ids = page.flatMap(([key, value]) => {
      const ended = tryDecode(() => decodeEndedRun(value, rangeOfKey(key)))
      return ended !== undefined && taskStateOf(ended.run.state) === 'dead' ? ended.taskId : []
    })
    if (ids.length > 0) await store.write(await putsOfDeadTasks(store, layout, ids), false)
  }
  const counts = new Map<number, number>()
  for await (const page of pagesOf(store, entries))
    for (const [key] of page) counts.set(rangeOfKey(key), (counts.get(rangeOfKey(key)) ?? 0) + 1)
  return counts
}

async function putsOfDeadTasks(
  store: RetryingStore,
  layout: Layout,
  ids: readonly string[],
): Promise<StoreOp[]> {
  const values = await store.getMany(ids.map(id => taskKey(layout.rangeOf(id), id)))
  return ids.flatMap((id, i) => {
    const [range, value] = [layout.rangeOf(id), values[i]]
    const record =
      value && tryDecode(() => decodeSnapshot(value, range, (_, at, manual) => new Run(at, manual)))
    const letter = record && deadLetterOf(record)
    return letter === undefined ? [] : putDeadLetter(layout.replicated ? range : 0, letter)
  })
}
