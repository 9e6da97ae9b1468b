/**
 * Wraps a node so that its changes are recorded in the audit log under a caller's name. The wrapper intercepts methods
 * instead of routes, so a bulk request gets one entry for each task that it changed.
 */

import type { AUDITED_CALLS } from '../api/contracts/audit.ts'
import { type ErrorCode, isCarillonError } from '../errors.ts'
import { printable } from '../lib/text.ts'
import { parseRunId } from '../model/task/ids.ts'
import { isExported } from '../model/task/options/export.ts'
import type { AuditChange } from '../model/wire/audit.ts'
import type { NodeCalls } from './route.ts'

type Call = (typeof AUDITED_CALLS)[number]
type Change = Omit<AuditChange, 'by'>
type Recorder = Pick<NodeCalls, 'recordChanges' | 'warn'>
/** For each method, returns the changes that a call made. `result` is undefined if the call was interrupted. */
type Rules<T> = {
  readonly [K in keyof T]?: T[K] extends (...args: infer Args) => Promise<infer Result>
    ? (args: Args, result: Result | undefined) => readonly Change[]
    : Rules<T[K]>
}

const TEXT_LENGTH_MAX = 255
/** A change may have taken effect despite these errors. */
const UNCONFIRMED_CODES: readonly ErrorCode[] = ['ABORTED', 'NOT_DURABLE', 'UNREACHABLE', 'STORE_UNREACHABLE']

const RULES: Rules<NodeCalls> = {
  scheduleEach: ([tasks], results) =>
    tasks.flatMap((task, i) => {
      const result = results?.[i]
      // Enqueuing one-off tasks is the application's regular traffic. Debounce and throttle replace a task on each call.
      if ((task.debounce ?? task.throttle) !== undefined) return []
      if (result === undefined || result instanceof Error) {
        if (task.id === undefined || (result !== undefined && !isUnconfirmed(result))) return []
        return taskChange('schedule', task.id).map(asUnconfirmed)
      }
      const isRecurring = (task.cron ?? task.every ?? task.rrule ?? task.when) !== undefined
      if (result.status === 'exists' || (result.status === 'created' && !isRecurring)) return []
      return taskChange('schedule', result.id, isExported(task) ? 'imported' : result.status)
    }),
  cancel: ([id], cancelled) => (cancelled === false ? [] : taskChange('cancel', id)),
  pause: ([id]) => taskChange('pause', id),
  resume: ([id], resumed) => (resumed === false ? [] : taskChange('resume', id)),
  trigger: ([id], run) => taskChange('trigger', run ?? id),
  retry: ([id, { payload, merge, from } = {}], run) => {
    const isEdited = payload !== undefined || merge !== undefined
    const details = [isEdited && 'with a new payload', from && `from step ${from}`]
    return taskChange('retry', run ?? id, details.filter(Boolean).join(', '))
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
  restoreHistory: () => change('restoreHistory'),
  token: () => change('token'),
  forget: ([who]) => change('forget', who),
  recover: () => change('recover'),
  drain: () => change('drain'),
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
const drainingNodes = new WeakSet<Recorder>()

export function audited<T extends Recorder>(node: T, caller: string): T {
  const by = caller.slice(0, TEXT_LENGTH_MAX)
  return intercept(node, RULES, async changes => {
    const [first] = changes
    if (first === undefined) return
    if (first.call === 'drain') {
      if (drainingNodes.has(node)) return
      drainingNodes.add(node)
    }
    // The call must not fail, because its change has already taken effect.
    await node.recordChanges(changes.map(each => ({ by, ...each }))).catch((error: Error) => {
      for (const { call, id } of changes)
        node.warn(
          printable(
            `The audit log may lack this change: ${call}${id === null ? '' : ` ${id}`} by ${by}. ${error.message}`,
          ),
        )
    })
  })
}

function intercept<T extends object>(
  target: T,
  rules: object,
  record: (changes: readonly Change[]) => Promise<void>,
): T {
  return new Proxy(target, {
    get(_, name) {
      const value: unknown = Reflect.get(target, name)
      const rule = Object.hasOwn(rules, name) ? Reflect.get(rules, name) : undefined
      if (typeof value !== 'function') return rule && value ? intercept(value, rule, record) : value
      if (rule === undefined) return value.bind(target)
      return async (...args: unknown[]): Promise<unknown> => {
        try {
          const result: unknown = await value.apply(target, args)
          await record(rule(args, result))
          return result
        } catch (error) {
          if (isUnconfirmed(error)) await record(rule(args, undefined).map(asUnconfirmed))
          throw error
        }
      }
    },
  })
}

function change(call: Call, id: string | null = null, detail = ''): Change[] {
  return [{ call, id, ...(detail !== '' && { detail: detail.slice(0, TEXT_LENGTH_MAX) }) }]
}

function taskChange(call: Call, id: string, detail?: string): Change[] {
  return change(call, id, detail).map(each => ({ ...each, task: parseRunId(id)?.taskId ?? id }))
}

function isUnconfirmed(error: unknown): boolean {
  return isCarillonError(error) && UNCONFIRMED_CODES.includes(error.code)
}

function asUnconfirmed(made: Change): Change {
  return { ...made, unconfirmed: true }
}

function periodText(instants: readonly number[] = []): string {
  const bounds = instants.filter((_, i) => i === 0 || i === instants.length - 1)
  return bounds.map(at => new Date(at).toISOString()).join(' to ')
}
