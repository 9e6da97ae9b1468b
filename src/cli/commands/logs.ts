/**
 * `carillon logs`: prints the log lines of runs. A shell command has no log lines, so the output stored in its result
 * or error is printed instead, timestamped with the end of the run.
 */

import { printable } from '../../lib/text.ts'
import { hasPendingRuns, type RunView } from '../../model/task/views.ts'
import { EXIT } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import { findNode } from '../find-node.ts'
import { parseTimeArg } from '../instants.ts'
import { commandOutputLines } from '../progress.ts'
import type { RemoteNode } from '../remote.ts'
import { wallClockText } from '../texts.ts'
import { toTaskId } from './show.ts'

const FOLLOW_POLL_MS = 500
/** The number of recent runs whose command output is printed. A node returns log lines for the same number of runs. */
const RECENT_RUNS_MAX = 10

interface Line {
  readonly run: string
  readonly at: number
  readonly line: string
}

export async function logs(context: CommandContext, [id = '']: readonly string[]): Promise<number> {
  const { flags, now, zone } = context
  const last = flags.number('--lines', 1, 1_000_000) ?? Infinity
  const since =
    flags.read('--since', (text, flag) => parseTimeArg(text, flag, { now, zone, side: 'past' })) ?? 0
  const node = await findNode(context)
  let shown = new Map<string, number>()
  for (let first = true; ; first = false) {
    // Check for completion before fetching the lines, because a shell command's output appears only when it finishes.
    const isLast = !flags.has('--follow') || (await isFinished(node, id))
    const lines = await fetchLines(node, id)
    if (first && lines.length === 0) await assertTaskExists(node, id)
    // Log lines have no ID. Identify a line by its run, its timestamp and its position among identical lines.
    const seen = new Map<string, number>()
    for (const [i, line] of lines.entries()) {
      const key = `${line.run} ${line.at} ${line.line}`
      const count = (seen.get(key) ?? 0) + 1
      seen.set(key, count)
      const isSelected = line.at >= since && (!first || lines.length - i <= last)
      if (isSelected && count > (shown.get(key) ?? 0)) await printLogLine(context, line)
    }
    shown = seen
    if (!flags.has('--follow') && lines.length === 0)
      await context.printUnlessJson(
        `No logs for ${printable(id)}. Logs come from run.log() and from the output of shell commands.`,
      )
    if (isLast) return EXIT.done
    await context.world.sleep(FOLLOW_POLL_MS)
  }
}

async function fetchLines(node: RemoteNode, id: string): Promise<readonly Line[]> {
  const lines = await node.logs(id)
  if (lines.length > 0) return lines
  const runs = await node.runs(id, { limit: RECENT_RUNS_MAX }).catch(error => {
    if (toCliFailure(error).code === 'NOT_FOUND') return []
    throw error
  })
  return runs.toReversed().flatMap(outputAsLogLines)
}

function outputAsLogLines(run: RunView): Line[] {
  return commandOutputLines(run).map(line => ({ run: run.id, at: run.endedAt ?? run.scheduledAt, line }))
}

async function printLogLine(context: CommandContext, line: Line): Promise<void> {
  if (context.json) return context.printJson(line)
  await context.print(
    `${context.paint('dim', wallClockText(line.at, context.zone))}  ${printable(line.line)}`,
  )
}

/** Distinguishes a wrong id from a task without logs. Rejects with NOT_FOUND. */
async function assertTaskExists(node: RemoteNode, id: string): Promise<void> {
  if ((await node.task(toTaskId(id))) === null) await node.runs(toTaskId(id), { limit: 1 })
}

/** Whether no more logs can come: the task is gone, or has nothing left to run. */
async function isFinished(node: RemoteNode, id: string): Promise<boolean> {
  const task = await node.task(toTaskId(id))
  return task === null || !hasPendingRuns(task)
}
