/**
 * Types and messages for a freeze, a period in which no node of the mesh starts runs. `status`, `explain` and the
 * dashboard share this file, so it must not use Node.js APIs.
 */

import type { Integer } from '../../../lib/integer.ts'
import { type NamedNode, nodeNamer } from '../../../lib/text.ts'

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
  readonly running: Integer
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
  /** Orders freeze states. This timestamp (epoch ms) exceeds that of every state known to the node that wrote it. */
  readonly stamp: number
  /** Set if `thaw()` ended the freeze. The freeze is then over even on a node whose clock is behind `until`. */
  readonly isThawed?: true | undefined
  /** The ID of the `thaw()` request that ended the freeze. A repetition of that request gets the same response. */
  readonly endedBy?: string | undefined
}

export const FREEZE_MS_MAX = 30 * 86_400_000
export const FREEZE_REASON_LENGTH_MAX = 200

/** Returns true if `a` supersedes `b`. The order is total, so all nodes converge on the same state. */
export function isLaterFreeze(a: FreezeState, b: FreezeState | undefined): boolean {
  if (b === undefined) return true
  return a.stamp === b.stamp ? JSON.stringify(a) > JSON.stringify(b) : a.stamp > b.stamp
}

export function isFreezeState(value: unknown): value is FreezeState {
  const { stamp, since, until, why = '', isThawed = true } = (value ?? {}) as Partial<FreezeState>
  return [stamp, since, until].every(Number.isFinite) && typeof why === 'string' && isThawed === true
}

/** Returns true if the freeze delayed the occurrence. `startedAt` is when its run started or was abandoned. */
export function wasDelayedByFreeze(
  freeze: FreezeView | undefined,
  instant: number,
  startedAt: number,
): freeze is FreezeView {
  return freeze !== undefined && instant < freeze.until && startedAt >= freeze.since
}

/**
 * Returns the earliest time at which a run could have started: its due time, or the end of a freeze that delayed it.
 */
export function effectiveDueTime(freeze: FreezeView | undefined, instant: number, startedAt: number): number {
  return wasDelayedByFreeze(freeze, instant, startedAt) ? freeze.until : instant
}

/** Formats an active freeze, for example 'frozen until 14:00 (database migration)'. */
export function frozenText({ until, why }: FreezeView, formatTime: (at: number) => string): string {
  return `frozen until ${formatTime(until)}${why === undefined ? '' : ` (${why})`}`
}

/** The code that a new node reports while it waits to learn whether the mesh is frozen. */
export const FREEZE_UNKNOWN_CODE = 'FREEZE_UNHEARD'

/** Explains why a new node is not starting runs. `node` is a phrase such as 'node n1' or 'the owner of the task'. */
export function freezeUnknownText(node: string): string {
  return `${node} is not starting runs. A new node must first ask an older node whether \`carillon freeze\` has paused all tasks, but none is reachable. Start an older node, or run \`carillon thaw\` to start runs anyway`
}

/** Formats a past freeze as the reason why an occurrence did not run. */
export function wasFrozenText({ why }: FreezeView): string {
  return `the mesh was frozen${why === undefined ? '' : ` (${why})`}`
}

export function nodesText(nodes: readonly string[], members?: readonly NamedNode[]): string {
  return `${nodes.length === 1 ? 'node' : 'nodes'} ${nodes.map(node => nodeNamer(members)(node)).join(', ')}`
}
