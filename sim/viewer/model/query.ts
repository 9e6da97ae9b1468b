/**
 * Searches a recording. An item must match every term: `task:ID` or a bare task ID, `range:5`, a lane name such as
 * `n3`, `kind:takeover`, or a substring. A search for a task or range also returns context, namely node faults, link
 * faults and ownership changes.
 */

import { KINDS, type Kind } from '../kinds.ts'
import type { Item, Recording } from '../recording.ts'
import { endOf } from './rows.ts'

type Term =
  | { readonly of: 'task'; readonly task: string }
  | { readonly of: 'range'; readonly range: number }
  | { readonly of: 'lane'; readonly lane: number }
  | { readonly of: 'kind'; readonly kind: Kind }
  | { readonly of: 'text'; readonly text: string }

/** 2 is a search match, 1 is context for a match, and 0 is neither. */
export type Rank = 0 | 1 | 2

/** Context includes events up to this long before and after the matches. */
const CONTEXT_WINDOW_MS = 5000

export function termsOf(query: string, { lanes, items }: Recording): Term[] {
  const tasks = new Set(items.map(({ task }) => task))
  const words = tasks.has(query.trim()) ? [query.trim()] : query.split(/\s+/).filter(word => word !== '')
  return words.map((word): Term => {
    const [, name = '', value = ''] = /^(task|range|kind|node|lane):(.+)$/.exec(word) ?? []
    if (name === 'task') return { of: 'task', task: value }
    if (name === 'range' && /^\d+$/.test(value)) return { of: 'range', range: Number(value) }
    if (name === 'kind' && value in KINDS) return { of: 'kind', kind: value as Kind }
    const called = name === 'node' || name === 'lane' ? value : word
    const lane = lanes.findIndex(each => each.name === called || each.name === called.replace('-', ' '))
    if (lane >= 0) return { of: 'lane', lane }
    return tasks.has(word) ? { of: 'task', task: word } : { of: 'text', text: word.toLowerCase() }
  })
}

/** Ranks each item for a search: 2 for a match, 1 for context of a match, and 0 otherwise. */
export function ranksOf(terms: readonly Term[], { items }: Recording, withContext: boolean): Uint8Array {
  const ranks = new Uint8Array(items.length)
  for (const [index, item] of items.entries())
    ranks[index] = terms.every(term => matchesTerm(term, item)) ? 2 : 0
  if (withContext) markContext(terms, items, ranks)
  return ranks
}

function matchesTerm(term: Term, item: Item): boolean {
  if (term.of === 'task') return item.task === term.task
  if (term.of === 'range') return item.range === term.range
  if (term.of === 'lane') return item.lane === term.lane || item.others?.includes(term.lane) === true
  if (term.of === 'kind') return item.kind === term.kind
  return item.text.toLowerCase().includes(term.text) || item.task?.toLowerCase().includes(term.text) === true
}

function markContext(terms: readonly Term[], items: readonly Item[], ranks: Uint8Array): void {
  const task = terms.find(term => term.of === 'task')?.task
  if (task === undefined && !terms.some(({ of }) => of === 'range')) return
  const ranges = new Set<number | undefined>()
  let [from, to] = [Number.POSITIVE_INFINITY, Number.NEGATIVE_INFINITY]
  for (const [index, item] of items.entries()) {
    if (ranks[index] !== 2) continue
    if (item.range !== undefined) ranges.add(item.range)
    from = Math.min(from, item.from - CONTEXT_WINDOW_MS)
    to = Math.max(to, endOf(item) + CONTEXT_WINDOW_MS)
  }
  const lanes = new Set(terms.flatMap(term => (term.of === 'lane' ? [term.lane] : [])))
  for (const [index, item] of items.entries()) {
    if (ranks[index] === 2 || item.from > to || endOf(item) < from) continue
    const { isContext, isStrip } = KINDS[item.kind]
    const isHere = lanes.size === 0 || lanes.has(item.lane) || item.others?.some(each => lanes.has(each))
    const isOwnership = isStrip === true || item.kind === 'takeover'
    if (isContext === true ? isHere : isOwnership && ranges.has(item.range)) ranks[index] = 1
    else if (task !== undefined && item.task !== undefined && areTasksRelated(task, item.task))
      ranks[index] = 1
  }
}

/**
 * Whether one task descends from the other. A follow-up's ID starts with its parent run's ID, as in
 * task-3@1735689600000/0, or task-3~2@1735689600000/0 in a later generation.
 */
export function areTasksRelated(task: string, other: string): boolean {
  return isAncestorTask(task, other) || isAncestorTask(other, task)
}

function isAncestorTask(task: string, other: string): boolean {
  return other.startsWith(`${task}@`) || other.startsWith(`${task}~`)
}
