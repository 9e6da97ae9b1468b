/**
 * Marks: what tasks with `when`, and those that they wait for, have to know of each other across ranges. A mark is a hidden task in the range of
 * the task that it is for. It is made and delivered like any follow-up: with the change that it tells of, or not at all. No worker gets it.
 *
 * Marks are due before everything else, so the due loader brings them into memory at a start, and there they stay, on each store of their range:
 * the end of a run has to know at once who waits for it. A node of an earlier version keeps them as runs for a handler that nobody has.
 */

import { ByteWriter, utf8Of } from '../../../lib/bytes.ts'
import { RESERVED_NAME_SUFFIX } from '../../../model/task/compatibility-codec.ts'
import { type Definition, writeDefinition } from '../../../model/task/definition.ts'
import { callerOf, hashText } from '../../../model/task/derived-ids.ts'
import { idAt, placeOfId } from '../../../model/task/ids.ts'
import { FIRST_DUE } from '../../timers/due-loader.ts'
import type { LiveRecord } from '../live-run.ts'

/** No name of a handler has a slash. */
const NAME = `when${RESERVED_NAME_SUFFIX}`

/** Of the definition of the task that waits, in the order in which definitions win. */
export type Stamp = readonly [life: number, rev: number, hlc: number]

export type CountedCompletion = readonly [markIdHash: number, at: number]

export interface Mark {
  /**
   * `waits`, `leaves`: the task `from` waits for this one, or does so no longer. `completed`, `failed`: a run of `from`, for which this one waits, has
   * ended so. `counted`: the latest run of this one has opened.
   */
  readonly kind: 'waits' | 'leaves' | 'completed' | 'failed' | 'counted'
  readonly to: string
  readonly from: string
  readonly stamp: Stamp
  /** When that was, epoch ms. */
  readonly at: number
  /** Of `completed` and `failed`: the sender's hybrid logical clock. Earlier releases omit it. */
  readonly hlc?: number
  readonly error?: string | undefined
  /** Of `counted`: the completions that it took, each with its instant and the task's recently counted completions, newest first. */
  readonly took?: ReadonlyArray<readonly [task: string, at: number, recent?: readonly CountedCompletion[]]>
}

export interface KeptMark extends Mark {
  readonly record: LiveRecord
}

export function isMark({ name }: Pick<Definition, 'name'>): boolean {
  return name === NAME
}

export function stampOf({ life, rev, hlc }: LiveRecord): Stamp {
  return [life, rev, hlc]
}

export function compareStamps(a: Stamp, b: Stamp): number {
  return a[0] - b[0] || a[1] - b[1] || a[2] - b[2]
}

/** The `about` of a mark for the end of a run. A run completes once, but can fail in every retry round. */
export function nameOfEnd(runId: string, failedRound?: number): string {
  return `${runId} ${failedRound ?? ''}`
}

/** `about` names what it tells, since each is told once. */
export function writeMark(mark: Mark, about: string, now: number): Uint8Array {
  const name = hashText(`${mark.kind} ${mark.to} ${mark.from} ${about}`).slice(0, 24)
  const out = new ByteWriter(512)
  const input = {
    id: idAt(placeOfId(mark.to), n => `~when/${name}.${n}`),
    ...{ isGenerated: false, ifAbsent: true, keyTtlMs: 0, name: NAME, madeAt: Math.floor(now) },
    schedule: { kind: 'at', at: FIRST_DUE },
    ...{ policyText: '', payload: JSON.stringify(mark) },
  } as const
  writeDefinition(out, input, callerOf(name), 1)
  return out.take()
}

export function markIn({ definition }: LiveRecord): Mark {
  return JSON.parse(utf8Of(definition.payload)) as Mark
}

/** The marks in memory, by the task that they are for. */
export class Marks {
  readonly #byTask = new Map<string, Map<string, KeptMark>>()
  readonly #isHere: (record: LiveRecord) => boolean
  #size = 0

  /** `isHere`: the store still has the record. */
  constructor(isHere: (record: LiveRecord) => boolean) {
    this.#isHere = isHere
  }

  get size(): number {
    return this.#size
  }

  has(task: string): boolean {
    return this.#size > 0 && this.#byTask.has(task)
  }

  /** The mark has come, or gone. Returns the task that it is for. */
  note(record: LiveRecord): string {
    const mark = { ...markIn(record), record }
    if (!record.gone) {
      const marks = this.#byTask.get(mark.to) ?? new Map<string, KeptMark>()
      if (!marks.has(record.id)) this.#size++
      this.#byTask.set(mark.to, marks.set(record.id, mark))
    } else this.of(mark.to)
    return mark.to
  }

  of(task: string): KeptMark[] {
    const marks = this.#byTask.get(task)
    if (marks === undefined) return []
    for (const [id, { record }] of marks)
      if ((record.gone || !this.#isHere(record)) && marks.delete(id)) this.#size--
    if (marks.size === 0) this.#byTask.delete(task)
    return [...marks.values()]
  }
}
