/** Records the calls that the application makes on its node or client in the audit log. */

import type { BaseClient } from '../base-client.ts'
import type { Change } from './audit-changes.ts'
import { callAndRecord, RULES, type Rule } from './audit-rules.ts'

type Method = (...args: unknown[]) => unknown

const originals = new WeakMap<object, Method>()

/** Replaces the methods that change something. `schedule()` is not replaced, so that it stays as fast. */
export function auditOwnCalls<T extends BaseClient>(client: T): T {
  const buffer = client.startAuditing()
  // Only the HTTP API, the CLI and `retry()` call `scheduleEach()`, and they record their own entries.
  const { scheduleEach: _, ...rules } = RULES
  replaceMethods(client, rules, changes => {
    for (const change of changes) buffer.add(change)
  })
  return client
}

/** Returns the method that records nothing, for a caller that records the change under another name. */
export function withoutAudit(method: object): Method {
  return originals.get(method) ?? (method as Method)
}

function replaceMethods(target: object, rules: object, record: (changes: readonly Change[]) => void): void {
  for (const [name, rule] of Object.entries(rules)) {
    const original = Reflect.get(target, name)
    if (original === undefined) continue
    if (typeof rule !== 'function') {
      replaceMethods(original, rule, record)
      continue
    }
    const value: Method = (...args) =>
      callAndRecord(
        target,
        () => original.apply(target, args),
        result => (rule as Rule)(args, result),
        record,
      )
    originals.set(value, original)
    Object.defineProperty(target, name, { value, writable: true, configurable: true })
  }
}
