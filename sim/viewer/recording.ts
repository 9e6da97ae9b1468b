/**
 * The data model of the timeline viewer. A recording has lanes, which contain points and spans of the kinds in
 * kinds.ts. Times are milliseconds on the simulation's monotonic clock. Node.js packs the recording, and the browser
 * unpacks it.
 */

import { KIND_NAMES, type Kind } from './kinds.ts'

export interface Lane {
  /** The name that checker messages use, such as `n3` or `client 0`. */
  readonly name: string
  readonly title: string
}

export type Detail = readonly [name: string, value: string]

export interface Item {
  readonly kind: Kind
  /** Index of the item's lane. */
  readonly lane: number
  readonly from: number
  /** The end time. It is undefined for a point event, and Infinity for a span that never ended. */
  readonly to?: number | undefined
  readonly text: string
  readonly task?: string | undefined
  readonly range?: number | undefined
  /** Indices of other lanes that the item involves. */
  readonly others?: readonly number[] | undefined
  readonly details?: readonly Detail[] | undefined
}

export interface Recording {
  readonly lanes: readonly Lane[]
  /** The items, sorted by start time. */
  readonly items: readonly Item[]
  readonly from: number
  readonly to: number
  /** Wall-clock time minus monotonic time at the start of the simulation, in ms. */
  readonly wallOffset: number
  /** Number of hash ranges, or 0 if ranges are not shown. */
  readonly ranges: number
}

/** A checker's message, with the task, ranges, nodes and time span that it mentions. */
export interface Violation {
  readonly checker: string
  /** The first line of the message. */
  readonly text: string
  /** The remaining lines of the message. */
  readonly more: string
  readonly task: string | undefined
  readonly ranges: readonly number[]
  readonly lanes: readonly number[]
  /** The time span mentioned in the message, or an estimate if it mentions none. */
  readonly from: number
  readonly to: number
}

/** The data embedded in the viewer's HTML file. */
export interface PageData {
  readonly title: string
  readonly facts: readonly Detail[]
  readonly recording: PackedRecording
  readonly violations: readonly Violation[]
}

type PackedItem = readonly [
  kind: number,
  lane: number,
  from: number,
  /** The duration. It is null for a point event, and -1 for a span that never ended. */
  length: number | null,
  text: string,
  /** Index into `tasks`, or -1 for no task. */
  task: number,
  range: number,
  others: readonly number[] | 0,
  details: readonly Detail[] | 0,
]

interface PackedRecording extends Omit<Recording, 'items'> {
  readonly kinds: readonly string[]
  readonly tasks: readonly string[]
  readonly items: readonly PackedItem[]
}

/** Shrinks a recording to about a third by storing items as tuples, and each task ID only once. */
export function packRecording({ items, ...rest }: Recording): PackedRecording {
  const tasks = new Map<string, number>()
  const numberOf = (task: string): number => {
    const known = tasks.get(task)
    if (known !== undefined) return known
    tasks.set(task, tasks.size)
    return tasks.size - 1
  }
  const rows = items.map(
    ({ kind, lane, from, to, text, task, range, others, details }): PackedItem => [
      KIND_NAMES.indexOf(kind),
      lane,
      rounded(from),
      to === undefined ? null : Number.isFinite(to) ? rounded(to - from) : -1,
      text,
      task === undefined ? -1 : numberOf(task),
      range ?? -1,
      others === undefined || others.length === 0 ? 0 : others,
      details === undefined || details.length === 0 ? 0 : details,
    ],
  )
  return { ...rest, kinds: KIND_NAMES, tasks: [...tasks.keys()], items: rows }
}

export function unpackRecording({ kinds, tasks, items, ...rest }: PackedRecording): Recording {
  return {
    ...rest,
    items: items.map(([kind, lane, from, length, text, task, range, others, details]) => ({
      kind: kinds[kind] as Kind,
      lane,
      from,
      to: length === null ? undefined : length === -1 ? Number.POSITIVE_INFINITY : rounded(from + length),
      text,
      task: tasks[task],
      range: range === -1 ? undefined : range,
      others: others === 0 ? undefined : others,
      details: details === 0 ? undefined : details,
    })),
  }
}

/** Stably sorts items by start time. Drops items outside the simulated period, such as a due time on the next day. */
export function sortAndClip(items: readonly Item[], from: number, to: number): Item[] {
  return items.filter(each => each.from >= from && each.from <= to).sort((a, b) => a.from - b.from)
}

function rounded(ms: number): number {
  return Math.round(ms * 1000) / 1000
}
