/**
 * Markers are the messages between a `when` task and the tasks that it depends on. A marker is a hidden task in the
 * recipient's range, and never goes to a worker. Like any follow-up, it is written atomically with the change that it
 * reports.
 *
 * Markers have the earliest possible due time, so every replica loads them at startup and keeps them in memory. An
 * ending run can therefore find its subscribers synchronously.
 */

import { ByteReader, ByteWriter, utf8Of } from '../../../lib/bytes.ts'
import { definitionIdOf, writeDefinition } from '../../../model/task/definition.ts'
import { callerIdOfRun, hashText } from '../../../model/task/ids/derived-ids.ts'
import { findIdInSlot, hashSlotOfId } from '../../../model/task/ids/ids.ts'
import { RESERVED_HANDLERS } from '../../../model/task/record-kind.ts'
import type { Completion } from '../../../model/task/schedule/when-periods.ts'
import type { RunView } from '../../../model/task/views.ts'
import { LOAD_FIRST_DUE_TIME } from '../../timers/due-loader.ts'
import type { LiveRecord } from '../live-run.ts'

/** The version of the dependent task's definition. A greater stamp wins. */
export type DefinitionStamp = readonly [life: number, rev: number, hlc: number]

export type CountedCompletion = readonly [markIdHash: number, at: number]

export interface Marker extends Completion {
  /**
   * - `waits`, `leaves`: task `from` subscribes to task `to`, or unsubscribes.
   * - `completed`, `failed`: a run of the awaited task `from` has ended in that state.
   * - `counted`: task `to` has consumed completions and opened a run.
   */
  readonly kind: 'waits' | 'leaves' | 'completed' | 'failed' | 'counted'
  readonly to: string
  readonly stamp: DefinitionStamp
  /** Set in the subscription of a task with `when.per`, which also needs scheduled times and backfill runs. */
  readonly hasPeriod?: true | undefined
  /** Set in the subscription of a strict task, if the other side of a partition could use the task's ID too. */
  readonly isStrict?: true | undefined
  /** In a resent completion, the ID of the marker that it repeats. */
  readonly repeats?: string
  /** Set if the completion preceded the subscription (earlier-completions.ts). */
  readonly isEarlier?: true
  /** The sender's hybrid logical clock, in `completed` and `failed` markers. Earlier releases omit it. */
  readonly hlc?: number
  readonly error?: string | undefined
  /**
   * In a `counted` marker, the consumed completions. Each has its task, its time and that task's recently counted
   * completions, newest first.
   */
  readonly took?: ReadonlyArray<readonly [task: string, at: number, recent?: readonly CountedCompletion[]]>
}

/** A resent completion is stored with its own kind. */
type EncodedMarker = Omit<Marker, 'kind'> & { readonly kind: Marker['kind'] | 'resent' }

export interface StoredMarker extends Marker {
  readonly record: LiveRecord
}

/** Returns true for a completion, or for the list of periods that have run. */
export function isPairable({ kind, periods }: Marker): boolean {
  return kind === 'completed' || periods !== undefined
}

export function stampOf({ life, rev, hlc }: LiveRecord): DefinitionStamp {
  return [life, rev, hlc]
}

export function compareStamps(a: DefinitionStamp, b: DefinitionStamp): number {
  return a[0] - b[0] || a[1] - b[1] || a[2] - b[2]
}

/** Returns the `eventKey` for the end of a run. A run completes once, but can fail in every retry round. */
export function runEndKey(runId: string, failedRound?: number): string {
  return `${runId} ${failedRound ?? ''}`
}

/**
 * Encodes a marker as a task definition. `eventKey` goes into the marker's ID, so that each event is delivered once.
 */
export function encodeMarker(mark: EncodedMarker, eventKey: string, now: number): Uint8Array {
  const name = hashText(`${mark.kind} ${mark.to} ${mark.from} ${eventKey}`).slice(0, 24)
  const out = new ByteWriter(512)
  const input = {
    id: findIdInSlot(hashSlotOfId(mark.to), n => `~when/${name}.${n}`),
    isGenerated: false,
    ifAbsent: true,
    keyTtlMs: 0,
    name: RESERVED_HANDLERS.marker,
    madeAt: Math.floor(now),
    schedule: { kind: 'at', at: LOAD_FIRST_DUE_TIME },
    policyText: '',
    payload: JSON.stringify(mark),
  } as const
  writeDefinition(out, input, callerIdOfRun(name), 1)
  return out.take()
}

/**
 * Encodes a completion together with a copy that has its own ID. A strict task needs the copy after a partition,
 * because the at-least-once task that it replaces may have consumed the original.
 */
export function encodeWithResentCopy(mark: Marker, eventKey: string, now: number): Uint8Array[] {
  const original = encodeMarker(mark, eventKey, now)
  const repeats = definitionIdOf(new ByteReader(original))
  return [original, encodeMarker({ ...mark, kind: 'resent', repeats }, eventKey, now)]
}

/**
 * Encodes a completion that preceded the subscription. The ID is new, because an earlier task with the subscriber's ID may
 * have consumed the run's own marker. If both markers arrive, they count as one completion.
 */
export function encodeEarlierCompletion(
  { to, from, stamp, at, hasPeriod }: Marker,
  { id, endedAt, scheduledAt }: RunView,
  now: number,
): Uint8Array {
  // The dependent run is scheduled at this time, which must not precede the dependent task.
  const readyAt = Math.max(at, endedAt ?? at)
  const mark = {
    kind: 'completed',
    to: from,
    from: to,
    stamp,
    at: readyAt,
    scheduledAt: hasPeriod && scheduledAt,
  } as const
  const repeats = definitionIdOf(new ByteReader(encodeMarker(mark, runEndKey(id), now)))
  return encodeMarker({ ...mark, repeats, isEarlier: true }, `${runEndKey(id)} ${stamp.join()}`, now)
}

export function decodeMarker({ definition }: LiveRecord): Marker {
  const mark = JSON.parse(utf8Of(definition.payload)) as EncodedMarker
  return { ...mark, kind: mark.kind === 'resent' ? 'completed' : mark.kind }
}

/** The markers in memory, indexed by recipient task. */
export class MarkerIndex {
  readonly #byTask = new Map<string, Map<string, StoredMarker>>()
  readonly #isStored: (record: LiveRecord) => boolean
  #size = 0

  /** `isStored` returns true if the store still has the record. */
  constructor(isStored: (record: LiveRecord) => boolean) {
    this.#isStored = isStored
  }

  get size(): number {
    return this.#size
  }

  has(task: string): boolean {
    return this.#size > 0 && this.#byTask.has(task)
  }

  /** Adds a new marker or removes a deleted one. Returns the ID of its recipient task. */
  update(record: LiveRecord): string {
    const mark = { ...decodeMarker(record), record }
    if (!record.gone) {
      const marks = this.#byTask.get(mark.to) ?? new Map<string, StoredMarker>()
      if (!marks.has(record.id)) this.#size++
      this.#byTask.set(mark.to, marks.set(record.id, mark))
    } else this.#removeIfDeleted(this.#byTask.get(mark.to)?.get(record.id))
    return mark.to
  }

  of(task: string): StoredMarker[] {
    const marks = this.#byTask.get(task)
    if (marks === undefined) return []
    for (const mark of marks.values()) this.#removeIfDeleted(mark)
    return [...marks.values()]
  }

  #removeIfDeleted(mark: StoredMarker | undefined): void {
    if (mark === undefined || (!mark.record.gone && this.#isStored(mark.record))) return
    const marks = this.#byTask.get(mark.to)
    marks?.delete(mark.record.id)
    this.#size--
    if (marks?.size === 0) this.#byTask.delete(mark.to)
  }
}
