/** `carillon pause-queue` and `carillon resume-queue`. */

import { printable } from '../../lib/text.ts'
import { nodesText } from '../../model/task/controls/freeze.ts'
import { type QueuePause, queuePauseText, resumeAdvice } from '../../model/task/controls/queue-controls.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import { EXIT } from '../arguments.ts'
import { type CommandContext, shellQuote } from '../context.ts'
import { findNode } from '../find-node.ts'
import { timeText } from '../texts.ts'

export async function pauseQueue(context: CommandContext, [name = '']: readonly string[]): Promise<number> {
  const { flags } = context
  const node = await findNode(context)
  const pause = await node.pauseQueue(name, { tenant: flags.text('--tenant'), for: flags.duration('--for') })
  if (context.json) await context.printJson(pause)
  await context.printUnlessJson(pauseText(context, pause))
  const { handlers } = await node.status()
  if (!handlers.some(queue => handlerOf(queue) === name))
    context.warn(`carillon: No running process has a handler "${name}". Check the name.`)
  warnOfUnconfirmed(context, pause.unconfirmed)
  return EXIT.done
}

export async function resumeQueue(context: CommandContext, [name = '']: readonly string[]): Promise<number> {
  const tenant = context.flags.text('--tenant')
  const node = await findNode(context)
  const result = await node.resumeQueue(name, { tenant })
  if (context.json) await context.printJson(result)
  const queue = `queue "${name}"${tenant === undefined ? '' : ` for tenant "${printable(tenant)}"`}`
  await context.printUnlessJson(result.resumed ? `Resumed ${queue}.` : `Found no pause of ${queue}.`)
  for (const pause of (await node.status()).pausedQueues ?? [])
    if (pause.name === name && (tenant === undefined || pause.tenant === null))
      await context.printUnlessJson(pauseText(context, pause))
  warnOfUnconfirmed(context, result.unconfirmed)
  return EXIT.done
}

export function pauseText(context: CommandContext, pause: QueuePause): string {
  const text = queuePauseText(pause, at => timeText(at, context.now, context.zone))
  return context.withConnectionFlags(printable(`The ${text}. ${resumeAdvice(pause, shellQuote)}`))
}

export function warnOfUnconfirmed(context: CommandContext, nodes: readonly string[] = []): void {
  if (nodes.length === 0) return
  context.warn(
    `carillon: The change was not confirmed by ${nodesText(nodes)}. An unreachable node applies the change when it reconnects.`,
  )
}
