/** `carillon freeze` and `carillon thaw`. */

import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { untilStill } from '../../api/contracts/freeze.ts'
import { printable } from '../../lib/text.ts'
import { type FreezeProgress, frozenText, nodesText } from '../../model/task/freeze.ts'
import type { StatusView } from '../../model/task/views.ts'
import { counted, EXIT, wrongUse } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { RemoteNode } from '../remote.ts'
import { timeText } from '../texts.ts'

const NAMED_MAX = 3

export async function freeze(context: CommandContext): Promise<number> {
  const { flags, zone } = context
  const forMs = flags.duration('--for')
  if (forMs === undefined)
    throw wrongUse(
      "--for is required, because every freeze expires. Example: carillon freeze --for 1h --reason 'maintenance'",
    )
  const node = await findNode(context)
  const made = await node.freeze({
    for: flags.text('--for') ?? forMs,
    why: flags.text('--reason'),
    wait: false,
  })
  const text = printable(frozenText(made, at => timeText(at, context.now, zone)))
  await context.tell(`${text}: no new runs will start`)
  let told = ''
  const waits = async (progress: FreezeProgress): Promise<void> => {
    const line = waitsText(progress)
    if (line !== told && line !== '') await context.tell(line)
    told = line
  }
  const held = flags.has('--detach') ? made : await untilStill(node, made, { clock: REAL_TIME, waits })
  if (context.json) await context.data(held)
  else if (!flags.has('--detach'))
    await context.say(context.aimed('No runs are in flight. To end the freeze early, run `carillon thaw`.'))
  return EXIT.done
}

function waitsText({ running, runs, silent }: FreezeProgress): string {
  const more = runs.length > NAMED_MAX ? ', ...' : ''
  const named = runs.length === 0 ? '' : `: ${printable(runs.slice(0, NAMED_MAX).join(', '))}${more}`
  const parts = [
    ...(silent.length === 0 ? [] : [`${nodesText(silent)} to confirm`]),
    ...(running === 0 ? [] : [`${counted(running, 'run')} to finish${named}`]),
  ]
  return parts.length === 0 ? '' : `waiting for ${parts.join(', and for ')}`
}

/** Commands that should lead to a run call this to explain why the run will not start. */
export function warnIfFrozen(context: CommandContext, { freeze }: Pick<StatusView, 'freeze'>): void {
  if (freeze === undefined) return
  const text = printable(frozenText(freeze, at => timeText(at, context.now, context.zone)))
  context.warn(
    context.aimed(
      `carillon: The mesh is ${text}. No runs start until the freeze expires or you run \`carillon thaw\`.`,
    ),
  )
}

/**
 * Fetches the freeze state alongside a command's main request. Never rejects, because the state is only used for a
 * warning.
 */
export function freezeOf(node: Pick<RemoteNode, 'status'>): Promise<Pick<StatusView, 'freeze'>> {
  return node.status().catch(() => ({}))
}

export async function thaw(context: CommandContext): Promise<number> {
  const told = await (await findNode(context)).thaw()
  if (context.json) await context.data(told)
  await context.tell(
    told.thawed
      ? "The freeze has ended and runs can start again. Missed occurrences follow each task's misfire policy."
      : 'The mesh was not frozen.',
  )
  if (told.thawed && told.silent.length > 0)
    context.warn(
      `carillon: ${nodesText(told.silent)} did not respond. An unreachable node stays frozen until it reconnects or the freeze expires.`,
    )
  return EXIT.done
}
