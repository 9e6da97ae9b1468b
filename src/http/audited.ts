/**
 * Wraps a node so that its changes are recorded in the audit log under a caller's name. The wrapper intercepts methods
 * instead of routes, so a bulk request gets one entry for each task that it changed.
 */

import { type Change, TEXT_LENGTH_MAX } from '../api/audit/audit-changes.ts'
import { withoutAudit } from '../api/audit/audit-own-calls.ts'
import { callAndRecord, RULES } from '../api/audit/audit-rules.ts'
import { printable } from '../lib/text.ts'
import type { NodeCalls } from './route.ts'

export type Recorder = Pick<NodeCalls, 'recordChanges' | 'warn'>

export function audited<T extends Recorder>(node: T, caller: string): T {
  const by = caller.slice(0, TEXT_LENGTH_MAX)
  return intercept(node, RULES, async changes => {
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
      const method = withoutAudit(value)
      return (...args: unknown[]): Promise<unknown> =>
        callAndRecord(
          target,
          () => method.apply(target, args),
          result => rule(args, result),
          record,
        )
    },
  })
}
