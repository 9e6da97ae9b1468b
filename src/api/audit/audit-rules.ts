/** Decides which audit entries a call to a node or client gets. */

import { type ErrorCode, isCarillonError } from '../../errors.ts'
import { namedOptionsOf } from '../../model/task/options/changes.ts'
import { isExported } from '../../model/task/options/export.ts'
import type { BaseClient } from '../base-client.ts'
import type { AccessKeyCalls } from '../contracts/access.ts'
import type { PauseQueueOptions, RetryRunOptions } from '../contracts/common-calls.ts'
import type { Alerts } from '../types.ts'
import { type Change, change, filterDetail, isCoalesced, retryDetail, taskChange } from './audit-changes.ts'

export type Rule = (args: unknown[], result: unknown) => readonly Change[]
/** For each method, returns the changes that a call made. `result` is undefined if the call was interrupted. */
type Rules<T> = {
  readonly [K in keyof T]?: T[K] extends (...args: infer Args) => Promise<infer Result>
    ? (args: Args, result: Result | undefined) => readonly Change[]
    : Rules<T[K]>
}

/** A change may have taken effect despite these errors. */
const UNCONFIRMED_CODES: readonly ErrorCode[] = ['ABORTED', 'NOT_DURABLE', 'UNREACHABLE', 'STORE_UNREACHABLE']

export const RULES: Rules<BaseClient & { readonly keys: AccessKeyCalls; readonly alerts: Alerts }> = {
  scheduleEach: ([tasks], results) =>
    tasks.flatMap((task, i) => {
      const result = results?.[i]
      if (isCoalesced(task)) return []
      if (result === undefined || result instanceof Error) {
        if (task.id === undefined || (result !== undefined && !isUnconfirmed(result))) return []
        return taskChange('schedule', task.id).map(asUnconfirmed)
      }
      // Enqueuing one-off tasks is the application's regular traffic.
      const isRecurring = (task.cron ?? task.every ?? task.rrule ?? task.when) !== undefined
      if (result.status === 'exists' || (result.status === 'created' && !isRecurring)) return []
      return taskChange('schedule', result.id, isExported(task) ? 'imported' : result.status)
    }),
  // The scheduler records a deferred call when it knows the outcome.
  cancel: ([id], cancelled) =>
    cancelled !== undefined && cancelled !== true ? [] : taskChange('cancel', id),
  // Only the names are recorded, because the values may be parts of payloads.
  update: ([id, changes], updated) =>
    updated?.changed === false ? [] : taskChange('update', id, namedOptionsOf(changes).join(', ')),
  pause: ([id]) => taskChange('pause', id),
  resume: ([id], resumed) => (resumed === false ? [] : taskChange('resume', id)),
  trigger: ([id], run) => taskChange('trigger', run ?? id),
  retry: ([id, options], run) => {
    const { dryRun, ...retry } = (options ?? {}) as RetryRunOptions & { dryRun?: boolean }
    return dryRun === true ? [] : taskChange('retry', run ?? id, retryDetail(retry))
  },
  skip: ([id, , options], skipped) =>
    taskChange('skip', id, `${options?.undo ? 'undone ' : ''}${periodText(skipped?.instants)}`.trim()),
  backfill: ([id, { dryRun }], view) => {
    const created = view?.instants.filter(({ state }) => state === 'new').map(({ at }) => at)
    return dryRun || created?.length === 0 ? [] : taskChange('backfill', id, periodText(created))
  },
  send: ([id, name], run) => taskChange('send', run ?? id, name),
  restoreInbox: ([id]) => taskChange('restoreInbox', id),
  broadcast: ([{ name }]) => change('broadcast', name),
  freeze: ([{ why }]) => change('freeze', null, why),
  thaw: () => change('thaw'),
  setLimit: ([name, { signal: _, ...limit }]) => change('setLimit', name, JSON.stringify(limit)),
  pauseQueue: ([name, options]) => change('pauseQueue', name, scopeText(options)),
  resumeQueue: ([name, options], result) =>
    result?.resumed === false ? [] : change('resumeQueue', name, scopeText(options)),
  restoreHistory: () => change('restoreHistory'),
  token: () => change('token'),
  forget: ([who]) => change('forget', who),
  recover: () => change('recover'),
  drain: () => change('drain'),
  bulk: {
    start: ([action, filter], started) =>
      change('startBulk', started?.id, `${action} ${filterDetail(filter)}`),
    stop: ([id], stopped) =>
      stopped === undefined || stopped.state === 'stopping' ? change('stopBulk', id) : [],
  },
  calendars: {
    set: ([name]) => change('setCalendar', name),
    remove: ([name], removed) => (removed === false ? [] : change('removeCalendar', name)),
  },
  keys: {
    add: ([{ name, role }]) => change('addKey', name, role),
    revoke: ([name], revoked) => (revoked === false ? [] : change('revokeKey', name)),
  },
  alerts: {
    set: ([name]) => change('setAlert', name),
    remove: ([name], removed) => (removed === false ? [] : change('removeAlert', name)),
    test: ([name]) => change('testAlert', name),
  },
}

/** Callers repeat `drain()` to read its progress, so only the first call is recorded. */
const drainingNodes = new WeakSet<object>()

/** Makes a call on `target`, and passes its changes to `record` if it has made any, or may have. */
export async function callAndRecord(
  target: object,
  call: () => unknown,
  changesOf: (result: unknown) => readonly Change[],
  record: (changes: readonly Change[]) => Promise<void> | void,
): Promise<unknown> {
  const recordNew = (changes: readonly Change[]): Promise<void> | void => {
    if (changes[0]?.call === 'drain') {
      if (drainingNodes.has(target)) return
      drainingNodes.add(target)
    }
    if (changes.length > 0) return record(changes)
  }
  try {
    const result = await call()
    await recordNew(changesOf(result))
    return result
  } catch (error) {
    if (isUnconfirmed(error)) await recordNew(changesOf(undefined).map(asUnconfirmed))
    throw error
  }
}

function isUnconfirmed(error: unknown): boolean {
  return isCarillonError(error) && UNCONFIRMED_CODES.includes(error.code)
}

function asUnconfirmed(made: Change): Change {
  return { ...made, unconfirmed: true }
}

function scopeText(options: PauseQueueOptions | undefined): string | undefined {
  const text = JSON.stringify({ tenant: options?.tenant, for: options?.for })
  return text === '{}' ? undefined : text
}

function periodText(instants: readonly number[] = []): string {
  const bounds = instants.filter((_, i) => i === 0 || i === instants.length - 1)
  return bounds.map(at => new Date(at).toISOString()).join(' to ')
}
