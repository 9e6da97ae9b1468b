/** A handler's default `retry`, `timeout` and `onFailure`. Workers announce them, and a task's owner applies them to each attempt. */

import { NAME_PATTERN } from '../ids/ids.ts'
import { DEFAULT_POLICY, type Policy } from './policy.ts'
import type { RetryPolicy } from './retry.ts'

/** The execution options that a handler declares for tasks without their own. */
export interface HandlerDefaults {
  /** How failed attempts are retried. */
  readonly retry?: RetryPolicy
  /** The time limit for each attempt, in milliseconds. */
  readonly timeoutMs?: number
  /** The handler that runs after a permanent failure. */
  readonly onFailure?: string
}

/** What workers announce about a handler. */
export interface AnnouncedDefaults extends HandlerDefaults {
  /** True for an HTTP handler. Its service may finish the work after a timeout, so an at-most-once run then ends as `unknown`. */
  readonly callsService?: true
}

/** Returns the defaults that the task does not override. `policy` must come from `decodePolicy`, which shares an omitted `retry`. */
export function applicableDefaults(
  policy: Policy,
  { retry, timeoutMs, onFailure }: HandlerDefaults,
): HandlerDefaults {
  const hasOwnRetry = policy.ownRetry === true || policy.retry !== DEFAULT_POLICY.retry
  return {
    ...(retry !== undefined && !hasOwnRetry && policy.guarantee !== 'at-most-once' && { retry }),
    ...(timeoutMs !== undefined && policy.timeoutMs === 0 && { timeoutMs }),
    ...(onFailure !== undefined && policy.onFailure === undefined && { onFailure }),
  }
}

/**
 * Combines the declarations of two workers. The most attempts and the longest timeout win, so a deploy fails no run early.
 * Of two failure hooks, every node chooses the same.
 */
export function mergeDefaults(
  a: AnnouncedDefaults | undefined,
  b: AnnouncedDefaults | undefined,
): AnnouncedDefaults | undefined {
  if (a === undefined || b === undefined) return a ?? b
  const [retry] = [a.retry ?? [], b.retry ?? []]
    .flat()
    .sort((x, y) => y.max - x.max || (JSON.stringify(x) < JSON.stringify(y) ? -1 : 1))
  const timeoutMs = Math.max(a.timeoutMs ?? 0, b.timeoutMs ?? 0)
  const [onFailure] = [a.onFailure ?? [], b.onFailure ?? []].flat().sort()
  return {
    ...(retry !== undefined && { retry }),
    ...(timeoutMs > 0 && { timeoutMs }),
    ...(onFailure !== undefined && { onFailure }),
    ...((a.callsService ?? b.callsService) && { callsService: true }),
  }
}

/** Validates defaults that were received from another thread or process. */
export function isHandlerDefaults(value: unknown): value is HandlerDefaults {
  if (typeof value !== 'object' || value === null) return false
  const { retry = DEFAULT_POLICY.retry, timeoutMs = 0, onFailure } = value as HandlerDefaults
  if (onFailure !== undefined && (typeof onFailure !== 'string' || !NAME_PATTERN.test(onFailure)))
    return false
  if (typeof retry?.kind !== 'string') return false
  return [timeoutMs, retry.max, retry.baseMs, retry.maxDelayMs].every(
    each => Number.isFinite(each) && each >= 0,
  )
}
