/** `carillon freeze` and `carillon thaw`. */

import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { waitUntilFrozen } from '../../api/contracts/freeze.ts'
import { printable } from '../../lib/text.ts'
import { type FreezeProgress, frozenText, nodesText } from '../../model/task/controls/freeze.ts'
import type { StatusView } from '../../model/task/views.ts'
import { EXIT, pluralize, usageError } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import type { RemoteNode } from '../remote.ts'
import { timeText } from '../texts.ts'

const LISTED_RUNS_MAX = 3

export async function freeze(context: CommandContext): Promise<number> {
  const { flags, zone } = context
  const forMs = flags.duration('--for')
  if (forMs === undefined)
    throw usageError(
      "--for is required, because every freeze expires. Example: carillon freeze --for 1h --reason 'maintenance'",
    )
  const node = await findNode(context)
  const started = await node.freeze({
    for: flags.text('--for') ?? forMs,
    why: flags.text('--reason'),
    wait: false,
  })
  const text = printable(frozenText(started, at => timeText(at, context.now, zone)))
  await context.printUnlessJson(`${text}: no new runs will start`)
  let lastLine = ''
  const waits = async (progress: FreezeProgress): Promise<void> => {
    const line = freezeProgressText(progress)
    if (line !== lastLine && line !== '') await context.printUnlessJson(line)
    lastLine = line
  }
  const settled = flags.has('--detach')
    ? started
    : await waitUntilFrozen(node, started, { clock: REAL_TIME, onProgress: waits })
  if (context.json) await context.printJson(settled)
  else if (!flags.has('--detach'))
    await context.print(
      context.withConnectionFlags('No runs are in flight. To end the freeze early, run `carillon thaw`.'),
    )
  return EXIT.done
}

function freezeProgressText({ running, runs, silent }: FreezeProgress): string {
  const more = runs.length > LISTED_RUNS_MAX ? ', ...' : ''
  const named = runs.length === 0 ? '' : `: ${printable(runs.slice(0, LISTED_RUNS_MAX).join(', '))}${more}`
  const parts = [
    ...(silent.length === 0 ? [] : [`${nodesText(silent)} to confirm`]),
    ...(running === 0 ? [] : [`${pluralize(running, 'run')} to finish${named}`]),
  ]
  return parts.length === 0 ? '' : `waiting for ${parts.join(', and for ')}`
}

/** Commands that should lead to a run call this to explain why the run will not start. */
export function warnIfFrozen(context: CommandContext, { freeze }: Pick<StatusView, 'freeze'>): void {
  if (freeze === undefined) return
  const text = printable(frozenText(freeze, at => timeText(at, context.now, context.zone)))
  context.warn(
    context.withConnectionFlags(
      `carillon: The mesh is ${text}. No runs start until the freeze expires or you run \`carillon thaw\`.`,
    ),
  )
}

/**
 * Fetches the freeze state alongside a command's main request. Never rejects, because the state is only used for a
 * warning.
 */
export function fetchFreezeState(node: Pick<RemoteNode, 'status'>): Promise<Pick<StatusView, 'freeze'>> {
  return node.status().catch(() => ({}))
}

export async function thaw(context: CommandContext): Promise<number> {
  const result = await (await findNode(context)).thaw()
  if (context.json) await context.printJson(result)
  await context.printUnlessJson(
    result.thawed
      ? "The freeze has ended and runs can start again. Missed occurrences follow each task's misfire policy."
      : 'The mesh was not frozen.',
  )
  if (result.thawed && result.silent.length > 0)
    context.warn(
      `carillon: ${nodesText(result.silent)} did not respond. An unreachable node stays frozen until it reconnects or the freeze expires.`,
    )
  return EXIT.done
}
