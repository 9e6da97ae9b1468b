/** `carillon limit`. */

import { unknownLimitError } from '../../model/task/limits.ts'
import { EXIT, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { timeText } from '../texts.ts'
import { limitText } from './status.ts'

export async function limit(context: CommandContext, [name, rate]: readonly string[]): Promise<number> {
  const { flags, now, zone } = context
  const isReset = flags.has('--reset')
  const forMs = flags.duration('--for')
  if (isReset ? name === undefined || rate !== undefined : forMs !== undefined && rate === undefined)
    throw usageError(
      'Give a limit name, and either a rate or --reset. Example: carillon limit partner 50/s --for 2h',
    )
  if (name === undefined || (rate === undefined && !isReset)) return list(context, name)
  const change = await (await findNode(context)).setLimit(name, { rate: rate ?? null, for: forMs })
  if (context.json) await context.printJson(change)
  const until =
    change.until === null ? `you run \`carillon limit ${name} --reset\`` : timeText(change.until, now, zone)
  await context.printUnlessJson(
    context.withConnectionFlags(
      isReset
        ? `Limit ${name} has its declared rate again.`
        : `Limit ${name} is ${change.rate} until ${until}.`,
    ),
  )
  return EXIT.done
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
