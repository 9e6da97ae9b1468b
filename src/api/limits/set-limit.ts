/** Implements `setLimit()`. The override is an entry of the shared setting `limits`, which every engine with limits watches. */

import { parseRate, type RateOverride, rateText, unknownLimitError } from '../../model/task/limits.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { checkName } from '../../model/task/options/validate.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import { checkedCallOptions } from '../call-options.ts'
import type { CommonCalls, LimitChange, SetLimitOptions } from '../contracts/common-calls.ts'
import type { SharedSettings } from '../settings.ts'
import type { Permits } from './permits.ts'

export async function setLimit(
  client: Pick<CommonCalls, 'status'> & { readonly settings: SharedSettings },
  permits: Pick<Permits, 'endPause'>,
  now: () => number,
  name: string,
  options: SetLimitOptions,
): Promise<LimitChange> {
  checkName(name, 'name')
  const { rate: text, for: duration, signal } = checkedCallOptions(options, ['rate', 'for', 'signal'])
  const rate = text === null ? null : parseRate(text, 'rate')
  const forMs = duration === undefined ? undefined : parseDuration(duration, 'for')
  if (forMs !== undefined && (forMs < 1000 || rate === null))
    throw invalid('for', duration, 'a duration of at least 1 s, together with a rate')
  const hasOverride = (await client.settings.read('limits', { signal })).has(name)
  const names = ((await client.status({ signal })).limits ?? []).map(limit => limit.name)
  if (!names.includes(name) && !(rate === null && hasOverride)) throw unknownLimitError('name', name, names)
  const until = forMs === undefined ? null : now() + forMs
  await client.settings.update<RateOverride>('limits', name, () => rate && { rate, until }, { signal })
  if (rate === null) await permits.endPause(name, signal)
  return { name, rate: rate && rateText(rate), until }
}
