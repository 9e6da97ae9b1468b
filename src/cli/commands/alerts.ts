/** `carillon alert`: sets, lists, tests and removes the alerts of a mesh. */

import type { AlertOptions, AlertView } from '../../engine/alerts/options.ts'
import type { AlertKind } from '../../model/task/monitoring/alert.ts'
import { formatExactDuration } from '../../model/task/schedule/duration.ts'
import { EXIT, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { tableLines } from '../table.ts'

export async function setAlert(context: CommandContext, [name = '']: readonly string[]): Promise<number> {
  const { flags } = context
  const [to, command] = [flags.text('--to'), flags.text('--command')]
  if ((to === undefined) === (command === undefined))
    throw usageError(
      `An alert needs one destination. Pass ${to === undefined ? 'either --to or --command' : 'only one of --to and --command'}.`,
    )
  const alert: AlertOptions = {
    url: to,
    command,
    on: flags.list<AlertKind>('--on'),
    handlers: flags.list('--name'),
    late: flags.duration('--late'),
    neverRan: flags.duration('--never-ran'),
    dead: flags.number('--dead', 1, 1e9),
    skew: flags.duration('--skew'),
    free: flags.number('--free', 0, 2 ** 50),
    again: flags.duration('--repeat-interval'),
  }
  const node = await findNode(context)
  const view = await node.alerts.set(name, alert)
  if (context.json) await context.printJson(view)
  else
    await context.print(
      context.withConnectionFlags(`Saved alert ${name}. Test it with \`carillon alert test ${name}\`.`),
    )
  return EXIT.done
}

const COLUMNS = [
  { title: 'NAME' },
  { title: 'DESTINATION', yields: 1 },
  { title: 'EVENTS', yields: 2 },
  { title: 'REPEAT' },
]

export async function listAlerts(context: CommandContext): Promise<number> {
  const alerts = await (await findNode(context)).alerts.list()
  if (context.json) for (const alert of alerts) await context.printJson(alert)
  else if (alerts.length === 0)
    await context.print('No alerts. See `carillon alert set --help` to create one.')
  else for (const line of tableLines(COLUMNS, alerts.map(cellsOf), context.width)) await context.print(line)
  return EXIT.done
}

function cellsOf({ name, url, command, on, handlers, againMs }: AlertView): string[] {
  const whose = handlers === undefined ? '' : ` for ${handlers.join(', ')}`
  return [name, url ?? `$ ${command}`, `${on.join(', ')}${whose}`, formatExactDuration(againMs)]
}

export async function testAlert(context: CommandContext, [name = '']: readonly string[]): Promise<number> {
  await (await findNode(context)).alerts.test(name)
  if (context.json) await context.printJson({ name, sent: true })
  else await context.print(`Sent a test notification for alert ${name}.`)
  return EXIT.done
}

export async function removeAlert(context: CommandContext, [name = '']: readonly string[]): Promise<number> {
  const removed = await (await findNode(context)).alerts.remove(name)
  if (context.json) await context.printJson({ name, removed })
  else await context.print(removed ? `removed ${name}` : `Alert ${name} was not found.`)
  return removed ? EXIT.done : EXIT.failed
}
