/**
 * Implements `setLimit()`. A changed rate is an entry of the shared setting `limits`, which every engine with limits
 * watches. A changed concurrency is a queue control, because it can also limit a handler that declares no limit.
 */

import { CarillonError } from '../../errors.ts'
import {
  CONCURRENCY_MAX,
  isRateOverride,
  parseRate,
  type RateChange,
  type RateOverride,
  rateText,
  unknownLimitError,
} from '../../model/task/controls/limits.ts'
import { changeAt, coverChange } from '../../model/task/controls/temporary-changes.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { RateInEffect } from '../../model/wire/backup.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import type { CallSender } from '../calls/call-sender.ts'
import type { CommonCalls, LimitChange, SetLimitOptions } from '../contracts/common-calls.ts'
import type { SettingEntries, SharedSettings } from '../settings/settings.ts'
import type { Permits } from './permits.ts'
import { checkedDuration, checkedTarget, sendControl } from './queue-controls.ts'

interface SetLimitParts {
  readonly client: Pick<CommonCalls, 'status'> & { readonly settings: SharedSettings }
  readonly sender: CallSender
  readonly permits: Pick<Permits, 'endPause'>
  readonly now: () => number
}

export async function setLimit(
  { client, sender, permits, now }: SetLimitParts,
  name: string,
  options: SetLimitOptions,
): Promise<LimitChange> {
  const { rate: text, concurrency, tenant, for: duration, force, signal } = checkedOptions(options)
  const target = checkedTarget('concurrency', name, tenant)
  const changesRate = text !== undefined || concurrency === undefined
  const rate = text === null || !changesRate ? null : parseRate(text, 'rate')
  const forMs = duration === undefined ? undefined : parseDuration(duration, 'for')
  if (forMs !== undefined && (forMs < 1000 || !(rate ?? concurrency)))
    throw invalid('for', duration, 'a duration of at least 1 s, together with a rate or a concurrency')
  if (force !== true) {
    const hasOverride = changesRate && (await client.settings.read('limits', { signal })).has(name)
    const status = await client.status({ signal })
    if (changesRate && !(rate === null && (hasOverride || concurrency !== undefined))) {
      const names = (status.limits ?? []).flatMap(limit =>
        rate !== null && limit.undeclared ? [] : limit.name,
      )
      if (!names.includes(name)) throw unknownLimitError('name', name, names)
    } else if (!hasOverride) checkKnown(name, status)
  }
  const until = forMs === undefined ? null : now() + forMs
  let change: LimitChange = { name, rate: rate && rateText(rate), until }
  if (concurrency !== undefined) {
    const value =
      concurrency === null ? { isEnded: true as const } : { concurrency, forMs: checkedDuration(duration) }
    const { unconfirmed } = await sendControl(sender, { ...target, ...value }, signal)
    change = {
      ...change,
      concurrency,
      ...(tenant !== undefined && { tenant }),
      ...(unconfirmed.length > 0 && { unconfirmed }),
    }
  }
  if (!changesRate) return change
  const override = (before: unknown): RateOverride | null =>
    rate &&
    coverChange<RateChange>(
      { rate, until },
      isRateOverride(before) ? before : undefined,
      other => rateText(other.rate) === rateText(rate),
    )
  await client.settings.update<RateOverride>('limits', name, override, { signal })
  if (rate === null) await permits.endPause(name, signal)
  return change
}

/** Unlike `status()`, this includes the limits that no running process declares. */
export function ratesInEffect(overrides: SettingEntries, now: number): RateInEffect[] {
  return [...overrides].flatMap(([name, { value }]) => {
    const change = isRateOverride(value) ? changeAt<RateChange>(value, now) : undefined
    return change === undefined ? [] : { name, rate: rateText(change.rate), until: change.until }
  })
}

function checkedOptions(options: SetLimitOptions): SetLimitOptions {
  const checked = checkedCallOptions(options, ['rate', 'concurrency', 'tenant', 'for', 'force', 'signal'])
  const { rate, concurrency, tenant } = checked
  const count = concurrency ?? 1
  if (!Number.isInteger(count) || count < 1 || count > CONCURRENCY_MAX)
    throw invalid(
      'concurrency',
      concurrency,
      `a whole number from 1 to ${CONCURRENCY_MAX}, or null. To stop all runs, pause the queue`,
    )
  if (tenant !== undefined && (rate !== undefined || concurrency === undefined))
    throw invalid(
      'tenant',
      tenant,
      'this option only with a concurrency, because a rate cannot be changed for one tenant',
    )
  return checked
}

function checkKnown(
  name: string,
  { limits = [], handlers, withoutWorker, pausedQueues = [] }: StatusView,
): void {
  const queues = [...handlers, ...[...limits, ...withoutWorker, ...pausedQueues].map(each => each.name)]
  if (queues.some(queue => handlerOf(queue) === name)) return
  throw new CarillonError(
    'INVALID',
    `Cannot change the concurrency of "${name}": no running process has a handler or a limit with this name. Check the name with \`carillon status\`.`,
    { field: 'name' },
  )
}
