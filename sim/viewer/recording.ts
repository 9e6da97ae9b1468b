/**
 * A recording: the data of a run for the page. It has lanes, and items in them, with or without a length, each of a kind
 * (kinds.ts). Instants are on the run's monotonic clock, in ms, as in the checkers' messages. Pure: it runs in Node, which
 * packs it, and in the page, which unpacks it.
 */

import { KIND_NAMES, type Kind } from './kinds.ts'

export interface Lane {
  /** The checkers' name for it: n3, client 0. */
  readonly name: string
  readonly title: string
}

export type Detail = readonly [name: string, value: string]

export interface Item {
  readonly kind: Kind
  /** The index of its lane. */
  readonly lane: number
  readonly from: number
  /** Undefined: it has no length. Infinity: it did not end in this run. */
  readonly to?: number | undefined
  readonly text: string
  readonly task?: string | undefined
  readonly range?: number | undefined
  /** Other lanes that it involves. */
  readonly others?: readonly number[] | undefined
  readonly details?: readonly Detail[] | undefined
}

export interface Recording {
  readonly lanes: readonly Lane[]
  /** In the order of their beginnings. */
  readonly items: readonly Item[]
  readonly from: number
  readonly to: number
  /** The true wall clock minus the monotonic clock, ms; if it jumped, at the beginning. */
  readonly wallOffset: number
  /** 0: no ranges are shown. */
  readonly ranges: number
}

/** A checker's message, and the part of the run that it is about. */
export interface Violation {
  readonly checker: string
  /** The first line of the message. */
  readonly text: string
  readonly more: string
  readonly task: string | undefined
  readonly ranges: readonly number[]
  readonly lanes: readonly number[]
  /** The instants in the message, or the page's best guess. */
  readonly from: number
  readonly to: number
}

/** All data of a page. */
export interface PageData {
  readonly title: string
  readonly facts: readonly Detail[]
  readonly recording: Packed
  readonly violations: readonly Violation[]
}

type PackedItem = readonly [
  kind: number,
  lane: number,
  from: number,
  /** null: none; -1: no end. */
  length: number | null,
  text: string,
  /** An index, or -1. */
  task: number,
  range: number,
  others: readonly number[] | 0,
  details: readonly Detail[] | 0,
]

interface Packed extends Omit<Recording, 'items'> {
  readonly kinds: readonly string[]
  readonly tasks: readonly string[]
  readonly items: readonly PackedItem[]
}

/** Each id of a task is stored once, and names of members are left out: a third of the plain size. */
export function packed({ items, ...rest }: Recording): Packed {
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

export function unpacked({ kinds, tasks, items, ...rest }: Packed): Recording {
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

/**
 * Sorted by beginning, and in recorded order at equal instants. Items outside of the run are left out: a task may be due
 * tomorrow.
 */
export function inOrder(items: readonly Item[], from: number, to: number): Item[] {
  return items.filter(each => each.from >= from && each.from <= to).sort((a, b) => a.from - b.from)
}

function rounded(ms: number): number {
  return Math.round(ms * 1000) / 1000
}
