/**
 * A freeze: for a while nothing starts in the whole mesh. Here are what nodes keep and tell each other of it, what callers see, and its words, which
 * `status`, `explain` and the page share. Free of Node, for the page.
 */

import { shortNode } from '../lib/text.ts'

export interface FreezeView {
  readonly since: number
  /** It ends by itself then, by the clock of each node. */
  readonly until: number
  readonly why?: string | undefined
}

/** How far a freeze has taken hold, as all nodes say at this moment. */
export interface FreezeProgress {
  /** Null: the mesh is not frozen. */
  readonly freeze: FreezeView | null
  /** Every node has the freeze on its disk, and nothing runs at any. */
  readonly isStill: boolean
  /** Attempts that go on, and the ids of some of their runs. */
  readonly running: number
  readonly runs: readonly string[]
  /** Nodes that have not confirmed it: down, cut off, or of a version that knows no freeze. */
  readonly silent: readonly string[]
}

export interface Thawed {
  /** False: the mesh was not frozen. */
  readonly thawed: boolean
  /** Nodes that have not heard of it. One that is frozen stays so until it reaches another one, or the time is over. */
  readonly silent: readonly string[]
}

/** The latest freeze or thaw that a node knows of. */
export interface FreezeState extends FreezeView {
  /** Epoch ms, and greater than that of each state which its node knew. */
  readonly stamp: number
  /** It was ended at `until`, whatever another clock shows. */
  readonly isThawed?: true | undefined
}

export const FREEZE_MS_MAX = 30 * 86_400_000
export const WHY_LENGTH_MAX = 200

/** Of two states the later counts. The order is total, so all nodes end at the same one. */
export function isLaterFreeze(a: FreezeState, b: FreezeState | undefined): boolean {
  if (b === undefined) return true
  return a.stamp === b.stamp ? JSON.stringify(a) > JSON.stringify(b) : a.stamp > b.stamp
}

export function isFreezeState(value: unknown): value is FreezeState {
  const { stamp, since, until, why = '', isThawed = true } = (value ?? {}) as Partial<FreezeState>
  return [stamp, since, until].every(Number.isFinite) && typeof why === 'string' && isThawed === true
}

/** The instant fell into the freeze, or was late only for it: `startedAt` is when its run began, or was given up. */
export function wasHeldBy(
  freeze: FreezeView | undefined,
  instant: number,
  startedAt: number,
): freeze is FreezeView {
  return freeze !== undefined && instant < freeze.until && startedAt >= freeze.since
}

/** From when on a run that began at `startedAt` could have. */
export function dueAfter(freeze: FreezeView | undefined, instant: number, startedAt: number): number {
  return wasHeldBy(freeze, instant, startedAt) ? freeze.until : instant
}

/** 'frozen until 14:00 (the database moves)'. */
export function frozenText({ until, why }: FreezeView, clock: (at: number) => string): string {
  return `frozen until ${clock(until)}${why === undefined ? '' : ` (${why})`}`
}

/** The code under which a node says that it waits to hear of a freeze. */
export const UNHEARD = 'FREEZE_UNHEARD'

/** `node`: 'node n1', 'the owner of the task'. */
export function unheardText(node: string): string {
  return `${node} starts nothing, as no member has told it since it joined whether the mesh is frozen: start one of the nodes that were there before it, or, if nothing is to be frozen, run \`carillon thaw\``
}

/** As the reason why something did not run then. */
export function wasFrozenText({ why }: FreezeView): string {
  return `the mesh was frozen${why === undefined ? '' : ` (${why})`}`
}

export function nodesText(nodes: readonly string[]): string {
  return `${nodes.length === 1 ? 'node' : 'nodes'} ${nodes.map(node => shortNode(node)).join(', ')}`
}
