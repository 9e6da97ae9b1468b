/**
 * Compares an engine's task counts and lane index with a full scan of its disk and memory. The scan is synchronous and bypasses the
 * store port, so it does not change the course of a simulation.
 */

import type { Engine } from '../src/engine/engine.ts'
import { groupOf, INTERNAL_DEAD_LETTERS, queueStateOf } from '../src/engine/store/counts/group.ts'
import { laneEntryOf, taskIdOfLaneKey } from '../src/engine/store/indexes/lane-index.ts'
import { rangeOfKey, taskIdOf } from '../src/engine/store/keys.ts'
import { decodeSnapshot } from '../src/engine/store/record-codec.ts'
import { fromLatin1, tryDecode } from '../src/lib/bytes.ts'
import { QUEUE_STATES, type QueueState } from '../src/model/task/controls/queues.ts'
import { Run, type TaskRecord } from '../src/model/task/record.ts'
import type { SimulatedDisk } from './simulated-store.ts'

/** Returns one text for each wrong count, or undefined if a corrupt record prevents the scan. */
export function findWrongCounts(engine: Engine, disk: SimulatedDisk): string[] | undefined {
  const records = allRecords(engine, disk)
  if (records === undefined) return undefined
  const now = engine.clock.now()
  // An engine reports a partial result while it does not know which tasks are due (docs/operations/queues.md).
  const isLoading =
    engine.execution.recordCache.loadedUntil < now || engine.storage.store.counts.overdue.isAheadOf(now)
  const cells = new Map<string, { counted: number; found: number }>()
  const cellOf = (name: string, state: QueueState): { counted: number; found: number } => {
    const key = `${isLoading && state !== 'dead' && state !== 'paused' ? 'active' : state} tasks of ${name}`
    const cell = cells.get(key) ?? { counted: 0, found: 0 }
    cells.set(key, cell)
    return cell
  }
  for (const [name, counts] of engine.storage.store.counts.byHandler(now))
    for (const state of QUEUE_STATES) cellOf(name, state).counted += counts[state]
  for (const record of records) {
    const state = queueStateOf(record, now)
    if (state !== undefined) cellOf(record.definition.name, state).found++
    else if (groupOf(record) === INTERNAL_DEAD_LETTERS) cellOf(INTERNAL_DEAD_LETTERS.name, 'dead').found++
  }
  const wrongCounts = [...cells].flatMap(([key, { counted, found }]) =>
    counted === found ? [] : `counts ${counted} ${key}, but a full scan finds ${found}`,
  )
  return [...wrongCounts, ...findWrongLaneEntries(engine.storage.store, disk)]
}

/** Returns one text for each entry of the lane index that is missing or has no record. */
export function findWrongLaneEntries(
  store: Pick<Engine['storage']['store'], 'rangeOf' | 'peekStored'>,
  disk: SimulatedDisk,
): string[] {
  const snapshot = disk.snapshot()
  const unmatched = new Set(snapshot.ascending('l', 'm', Number.POSITIVE_INFINITY).map(([key]) => key))
  const entries = snapshot.ascending('t', 'u', Number.POSITIVE_INFINITY)
  snapshot.close()
  const wrong: string[] = []
  for (const [text, value] of entries) {
    const range = rangeOfKey(fromLatin1(text))
    const record = tryDecode(() => decodeSnapshot(value, range, (_, at, manual) => new Run(at, manual)))
    if (record === undefined) return []
    const entry = range === store.rangeOf(record.id) ? laneEntryOf(record) : undefined
    // The entries of a deleted range are removed before its records.
    if (
      entry !== undefined &&
      !unmatched.delete(entry + record.id) &&
      store.peekStored(record.id) !== 'absent'
    )
      wrong.push(`has no lane entry for task ${record.id}`)
  }
  return wrong.concat(
    Array.from(unmatched, key => `has an outdated lane entry for task ${taskIdOfLaneKey(key)}`),
  )
}

function allRecords(engine: Engine, disk: SimulatedDisk): TaskRecord[] | undefined {
  const { store } = engine.storage
  const records: TaskRecord[] = [...store.records()]
  const inMemory = new Set(records.map(({ id }) => id))
  const snapshot = disk.snapshot()
  const entries = snapshot.ascending('t', 'u', Number.POSITIVE_INFINITY)
  snapshot.close()
  for (const [text, value] of entries) {
    const key = fromLatin1(text)
    const [range, id] = [rangeOfKey(key), taskIdOf(key)]
    // A record in another range is a follow-up in an outbox. `peek` knows the deletions that are not flushed yet.
    if (range !== store.rangeOf(id) || inMemory.has(id) || store.peek(id) !== undefined) continue
    const record = tryDecode(() => decodeSnapshot(value, range, (_, at, manual) => new Run(at, manual)))
    if (record === undefined) return undefined
    records.push(record)
  }
  return records
}
