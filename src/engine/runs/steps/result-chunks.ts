/**
 * Writes, reads and deletes the chunks of large step results (model/task/steps/chunks.ts) on the task's owner.
 *
 * Invariant: a chunk is written before the entry that references it, so every replica with the entry has the chunk. A
 * chunk is deleted only when a sweep finds that neither the run nor its cleanups reference it. A sweep is a notice that
 * is committed with the run's end or restart, so a crash cannot leak chunks. Tested by
 * test/testing/steps/steps-capacity.long.test.ts.
 */

import { utf8Of } from '../../../lib/bytes.ts'
import type { ParentRun } from '../../../model/task/definition.ts'
import { isKeyedId, movedIdPrefix, originalIdOf } from '../../../model/task/failures/moved-dead-letters.ts'
import { cleanUpIdOf, cleanUpIdPrefix } from '../../../model/task/ids/derived-ids.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { TaskRecord } from '../../../model/task/record.ts'
import {
  type ChunkOwner,
  chunkDefinition,
  chunkIdPrefix,
  chunkIdsOf,
  fromChunks,
  isChunked,
  needsChunking,
  toChunks,
} from '../../../model/task/steps/chunks.ts'
import type { StepEntry } from '../../../model/task/steps/entries.ts'
import { encodeChunkDeletionNotice } from '../../../model/task/steps/notices.ts'
import { hasUndoableStep } from '../../../model/task/steps/rollback.ts'
import type { Steps } from '../../../model/task/steps/steps.ts'
import type { RunContext } from '../lifecycle/host.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'

/** A sweep starts with small pages and doubles them, because any records read beyond the run's chunks are wasted. */
const PAGE_MIN = 16
const PAGE_MAX = 1024

export class ResultChunks {
  readonly #parts: RunContext
  readonly #drop: (record: LiveRecord) => void

  constructor(parts: RunContext, drop: (record: LiveRecord) => void) {
    this.#parts = parts
    this.#drop = drop
  }

  /**
   * Adds the entry to the run's steps, in chunks if it does not fit in the record. Returns false if the entry changes
   * nothing.
   */
  add(run: LiveRun, steps: Steps, entry: StepEntry): boolean {
    const { record } = run
    let recordBytes = 0
    if (entry.body.length > 0) for (const each of record.runs) recordBytes += each.steps?.recordBytes ?? 0
    if (!needsChunking(entry, recordBytes)) return steps.add(entry)
    const chunked = toChunks(entry, steps.generation)
    if (!steps.add(chunked.entry)) return false
    this.#parts.commitLog().atomically(record, () => {
      for (const [n, id] of chunkIdsOf(ownerOf(run), chunked.entry).entries())
        this.#write(id, record.range, chunked.payloads[n] as string)
    })
    return true
  }

  #write(id: string, range: number, payload: string): void {
    const { store, now, hlc, host } = this.#parts
    if (store.inMemory(id) !== undefined) return
    const before = store.lastGenerationOf(id)
    const life = Math.max(Math.floor(now()), (before ?? 0) + 1)
    const chunk = new TaskRecord<LiveRun>(
      id,
      range,
      life,
      before === undefined,
      chunkDefinition(id, payload, now()),
    )
    chunk.hlc = hlc()
    chunk.actor = store.actorOf(chunk)
    store.created(chunk)
    host.recordCache.rearm(chunk)
  }

  /** Returns the entries with their bodies reassembled from chunks. */
  async read(run: LiveRun, entries: readonly StepEntry[]): Promise<StepEntry[]> {
    const { store } = this.#parts
    const owner = ownerOf(run)
    const texts = new Map<string, string>()
    for (const chunk of await store.loadForEngine(entries.flatMap(entry => chunkIdsOf(owner, entry)))) {
      if (chunk === undefined) continue
      texts.set(chunk.id, utf8Of(chunk.definition.payload).slice(1, -1))
      store.release(chunk)
    }
    return entries.map(entry => fromChunks(owner, entry, id => texts.get(id)))
  }

  /**
   * Returns a notice that deletes the run's unreferenced chunks at time `at`, or an empty array if the run has no
   * chunks.
   */
  sweepOf(run: LiveRun, at = this.#parts.now()): Uint8Array[] {
    if (run.steps === undefined || run.steps.chunkedCount === 0) return []
    const { task, life, firstLife, instant } = ownerOf(run)
    const child = cleanUpIdOf(task, runIdOf(task, life, firstLife, instant))
    const from = `${run.record.id} ${life} ${instant} ${run.steps.generation} ${run.retryRound} ${run.state} ${at}`
    const awaitsLateSteps = hasUndoableStep(run.steps)
    return [encodeChunkDeletionNotice({ task, instant, child }, from, this.#parts.now(), at, awaitsLateSteps)]
  }

  /**
   * Executes a sweep notice, and drops it together with the last chunks. Stops if this node loses ownership of the
   * task.
   */
  async sweep(notice: LiveRecord, owner: ParentRun): Promise<void> {
    const { store, ownership } = this.#parts
    const { range } = notice
    const head = chunkIdPrefix(owner)
    const users = [...new Set([owner.task, owner.child, ...(await this.#otherUserIdsOf(owner, range))])]
    for (let [after, limit] = [head, PAGE_MIN]; ; limit = Math.min(PAGE_MAX, 2 * limit)) {
      const { records, end } = await store.page({ range, id: after }, limit, range)
      const ids = records.map(({ id }) => id).filter(id => id.startsWith(head))
      const loaded = await store.loadForEngine([...users, ...ids])
      const subject =
        users.map(id => store.changeTargetOf(id)).find(({ definition }) => isStrict(definition.policy)) ??
        notice
      if (notice.gone || !ownership().ownsTask(subject)) return
      const referenced = new Set(
        loaded
          .slice(0, users.length)
          .flatMap(each => (each?.gone === false ? each.runs.flatMap(referencedChunkIds) : [])),
      )
      for (const chunk of loaded.slice(users.length)) {
        if (chunk === undefined || chunk.gone) continue
        if (referenced.has(chunk.id)) store.release(chunk)
        else this.#parts.commitLog().atomically(subject, () => this.#drop(chunk))
      }
      if (end === undefined || !end.id.startsWith(head))
        return this.#parts.commitLog().atomically(subject, () => this.#drop(notice))
      after = end.id
    }
  }

  /** Lists the run's cleanup tasks and its moved dead letter. A run that was retried manually can have several cleanups. */
  async #otherUserIdsOf({ task, instant, child }: ParentRun, range: number): Promise<string[]> {
    const cleanUps = await this.#idsWithPrefix(cleanUpIdPrefix(child), range)
    if (!isKeyedId(task)) return cleanUps
    return [...cleanUps, ...(await this.#idsWithPrefix(movedIdPrefix(task, instant), range))]
  }

  async #idsWithPrefix(prefix: string, range: number): Promise<string[]> {
    const ids: string[] = []
    for (let after: string | undefined = prefix; after?.startsWith(prefix) === true; ) {
      const { records, end } = await this.#parts.store.page({ range, id: after }, PAGE_MIN, range)
      ids.push(...records.map(({ id }) => id).filter(id => id.startsWith(prefix)))
      after = end?.id as string | undefined
    }
    return ids
  }
}

/** Returns the run under which the chunks are stored. A cleanup shares the chunks of the cancelled run. */
function ownerOf({ record, instant }: LiveRun): ChunkOwner & Pick<LiveRecord, 'life' | 'firstLife'> {
  const { id: task, life, firstLife, definition } = record
  const owner = definition.extras?.cleansUp ?? { task, life, firstLife, instant }
  return { ...owner, task: originalIdOf(owner.task) }
}

/** Returns the IDs of the chunks that the run still needs. A failed run needs its results for a retry. */
export function referencedChunkIds(run: LiveRun): string[] {
  const { record, state, steps } = run
  const needsResults = record.isOpen(run) || state === 'failed' || state === 'unknown'
  if (!needsResults || steps === undefined || steps.chunkedCount === 0) return []
  return [...steps.values()].filter(isChunked).flatMap(entry => chunkIdsOf(ownerOf(run), entry))
}
