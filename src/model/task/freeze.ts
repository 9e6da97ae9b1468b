/**
 * A freeze: for a while nothing starts in the whole mesh. Here are what nodes keep and tell each other of it, what callers see, and its words, which
 * `status`, `explain` and the page share. Free of Node, for the page.
 */

import { shortNode } from '../../lib/text.ts'

/** A freeze: a period in which no node of the mesh starts new runs. */
export interface FreezeView {
  /** When `freeze()` stopped the nodes from starting runs, in epoch milliseconds. */
  readonly since: number
  /**
   * When the pause set by `freeze()` expires and the nodes start runs again, in epoch milliseconds. Each node
   * uses its own clock.
   */
  readonly until: number
  /** The reason for pausing all tasks, as passed to `freeze()`. */
  readonly why?: string | undefined
}

/**
 * The progress of `freeze()`: which nodes have yet to stop starting runs, and which runs are still executing.
 */
export interface FreezeProgress {
  /**
   * The start time, end time and reason of the cluster-wide pause that `freeze()` started. Null if the
   * cluster is not paused.
   */
  readonly freeze: FreezeView | null
  /**
   * True when `freeze()` has taken full effect: every node has confirmed it, and no handler is still running.
   */
  readonly isStill: boolean
  /** The number of attempts that are still running. */
  readonly running: number
  /** The ids of some of the runs that are still running. */
  readonly runs: readonly string[]
  /**
   * Nodes that have not confirmed the `freeze()` request to stop starting runs. These nodes are down or
   * unreachable.
   */
  readonly silent: readonly string[]
}

/** The result of `thaw()`, which lets the nodes start runs again after `freeze()`. */
export interface Thawed {
  /**
   * True if `thaw()` ended a cluster-wide pause that `freeze()` had started. False if the cluster was not
   * paused.
   */
  readonly thawed: boolean
  /**
   * Nodes that did not respond to the `thaw()` request to start runs again. Such a node stays paused until it
   * reconnects to another node, or until the duration passed to `freeze()` has elapsed.
   */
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
  return `${node} is not starting runs. A new node must first ask an older node whether \`carillon freeze\` has paused all tasks, but none is reachable. Start an older node, or run \`carillon thaw\` to start runs anyway`
}

/** As the reason why something did not run then. */
export function wasFrozenText({ why }: FreezeView): string {
  return `the mesh was frozen${why === undefined ? '' : ` (${why})`}`
}

export function nodesText(nodes: readonly string[]): string {
  return `${nodes.length === 1 ? 'node' : 'nodes'} ${nodes.map(node => shortNode(node)).join(', ')}`
}
