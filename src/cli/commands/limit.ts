/** `carillon limit`. */

import type { SetLimitOptions } from '../../api/contracts/common-calls.ts'
import { printable } from '../../lib/text.ts'
import { CONCURRENCY_MAX, unknownLimitError } from '../../model/task/controls/limits.ts'
import type { StatusView } from '../../model/task/views.ts'
import { EXIT, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { timeText } from '../texts.ts'
import { warnOfUnconfirmed } from './pause-queue.ts'
import { limitText } from './status.ts'

export async function limit(context: CommandContext, [name, rate]: readonly string[]): Promise<number> {
  const { flags, now, zone } = context
  const isReset = flags.has('--reset')
  const forMs = flags.duration('--for')
  const concurrency = flags.number('--concurrency', 1, CONCURRENCY_MAX)
  const tenant = flags.text('--tenant')
  const hasValue = (rate ?? concurrency) !== undefined
  if (!isReset && !hasValue && (forMs ?? tenant) === undefined) return list(context, name)
  if (name === undefined || isReset === hasValue)
    throw usageError(
      'Give a limit name, and either a rate, --concurrency or --reset. Example: carillon limit partner 50/s --for 2h',
    )
  const node = await findNode(context)
  const values = isReset ? resetOf(name, tenant, await node.status()) : { rate, concurrency }
  const change = await node.setLimit(name, { ...values, tenant, for: forMs })
  if (context.json) await context.printJson(change)
  const subject = `Limit ${name}${tenant === undefined ? '' : ` for tenant ${printable(tenant)}`}`
  const reset = tenant === undefined ? `you run \`carillon limit ${name} --reset\`` : 'you reset it'
  const until = change.until === null ? reset : timeText(change.until, now, zone)
  const bounds = [change.rate ?? [], concurrency === undefined ? [] : `${concurrency} at a time`].flat()
  await context.printUnlessJson(
    context.withConnectionFlags(
      isReset
        ? `${subject} has its declared ${Object.keys(values).join(' and ')} again.`
        : `${subject} is ${bounds.join(' and ')} until ${until}.`,
    ),
  )
  warnOfUnconfirmed(context, change.unconfirmed)
  return EXIT.done
}

/** Resets the concurrency only if it was changed, so that the output names only the values that were reset. */
function resetOf(name: string, tenant: string | undefined, { limits = [] }: StatusView): SetLimitOptions {
  if (tenant !== undefined) return { concurrency: null }
  const isChanged = limits.some(
    each => each.name === name && each.tenant === undefined && each.concurrencyChangedUntil !== undefined,
  )
  return isChanged ? { rate: null, concurrency: null } : { rate: null }
}

async function list(context: CommandContext, name: string | undefined): Promise<number> {
  const { limits = [] } = await (await findNode(context)).status()
  const shown = limits.filter(each => name === undefined || each.name === name)
  if (name !== undefined && shown.length === 0)
    throw unknownLimitError(
      'name',
      name,
      limits.map(each => each.name),
    )
  if (context.json) await context.printJson(shown)
  await context.printUnlessJson(
    shown.map(each => limitText(each, context)).join('\n') || 'No running process declares a limit.',
  )
  return EXIT.done
}
