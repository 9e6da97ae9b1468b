/** Waits for runs to finish, formats their outcomes and draws progress bars. */

import { printable } from '../lib/text.ts'
import {
  type HostReport,
  type HostResult,
  hostReportOf,
  hostSummary,
} from '../model/task/hosts/host-report.ts'
import type { RunView } from '../model/task/views.ts'
import { EXIT } from './arguments.ts'
import type { CommandContext, Style } from './context.ts'
import type { Flags } from './flags.ts'
import type { RemoteNode } from './remote.ts'
import { tableLines } from './table.ts'
import { formatDuration, wallClockText } from './texts.ts'

const LONG_POLL_MS = 20_000
const POLL_PAUSE_MS = 50
const RESULT_LENGTH_MAX = 4000

/** Waits up to `maxMs` for a task or run to finish, and prints the outcome. */
export async function waitForEnd(
  context: CommandContext,
  node: RemoteNode,
  id: string,
  maxMs: number,
): Promise<number> {
  const run = await pollForEnd(context, node, id, context.now + maxMs)
  if (run === null) {
    context.warn(
      `carillon: ${id} did not finish within ${formatDuration(maxMs)}. It has not been cancelled. Check its progress with ${context.withConnectionFlags(`\`carillon show ${id}\``)}.`,
    )
    return EXIT.failed
  }
  await printOutcome(context, run)
  return run.state === 'completed' ? EXIT.done : EXIT.failed
}

/** Returns the finished run, or null if the run has not finished by the time `until`. */
export async function pollForEnd(
  context: CommandContext,
  node: RemoteNode,
  id: string,
  until: number,
): Promise<RunView | null> {
  do {
    const run = await node.endWithin(id, Math.max(0, Math.min(until - context.now, LONG_POLL_MS)))
    if (run !== null) return run
    // Avoid a busy loop if the node returns from the long poll early.
    await context.world.sleep(POLL_PAUSE_MS)
  } while (context.now < until)
  return null
}

/** Returns `--wait-max` in milliseconds. */
export function waitTimeoutOf(flags: Flags): number {
  return flags.duration('--wait-max') ?? 3_600_000
}

async function printOutcome(context: CommandContext, run: RunView): Promise<void> {
  if (context.json) return context.printJson(run)
  const took =
    run.startedAt === null || run.endedAt === null ? '' : ` in ${formatDuration(run.endedAt - run.startedAt)}`
  const attempts = run.attempt > 1 ? `, ${run.attempt} attempts` : ''
  await context.print(`${paintState(context, run.state)}${took}${attempts}`)
  const report = hostReportOf(run)
  const output = report === undefined ? outputOf(run) : hostLines(context, report).join('\n')
  if (output !== '') await context.print(output)
}

/** The outcome of the run: the output of a command, any other result as JSON, or the error. */
function outputOf(run: RunView): string {
  if (run.error !== undefined)
    return [run.error.message, ...errorOutputLines(run.error)].map(printable).join('\n')
  if (run.result === undefined) return printable(run.resultError ?? '')
  const { stdout } = (run.result ?? {}) as { stdout?: unknown }
  if (typeof stdout === 'string') return stdout.trimEnd().split('\n').map(printable).join('\n')
  return shortJson(run.result, RESULT_LENGTH_MAX)
}

/** Returns the output of a failed shell command, unless the error message already contains it. */
export function errorOutputLines(error: RunView['error'] & object): readonly string[] {
  const lines = linesOf(error)
  return error.message.endsWith(`: ${lines.join('\n').trim()}`) ? [] : lines
}

/** Returns the stored stdout and stderr of a run's shell command. */
export function commandOutputLines({ error, result }: RunView): readonly string[] {
  return linesOf(error ?? result)
}

function linesOf(output: unknown): readonly string[] {
  const { stdout, stderr } = (output ?? {}) as { stdout?: unknown; stderr?: unknown }
  return [stdout, stderr]
    .map(text => (typeof text === 'string' ? text.trimEnd() : ''))
    .flatMap(text => (text === '' ? [] : text.split('\n')))
}

/** JSON on one line, safe for a terminal. */
export function shortJson(value: unknown, lengthMax: number): string {
  const text = JSON.stringify(value) ?? ''
  return printable(text.length > lengthMax ? `${text.slice(0, lengthMax)}…` : text)
}

/** The result, progress or error of a run, in a few words. */
export function outcomeText(run: RunView, lengthMax = 200): string {
  if (run.error !== undefined) return printable(run.error.message.slice(0, lengthMax))
  const report = hostReportOf(run)
  if (report !== undefined) return printable(hostSummary(report).slice(0, lengthMax))
  if (run.result !== undefined) return resultText(run.result, lengthMax)
  if (run.resultError !== undefined) return printable(run.resultError.slice(0, lengthMax))
  return run.progress === undefined ? '' : `progress ${shortJson(run.progress, lengthMax)}`
}

/** The output of a command, or any other result as JSON, on one line. */
export function resultText(result: unknown, lengthMax = 200): string {
  const { stdout } = (result ?? {}) as { stdout?: unknown }
  if (typeof stdout === 'string') return printable(stdout.trim().split('\n').join(' | ').slice(0, lengthMax))
  return shortJson(result, lengthMax)
}

const HOST_COLUMNS = [
  { title: 'HOST', least: 8 },
  { title: 'STATE', least: 9 },
  { title: 'TASK', yields: 2, least: 16 },
  { title: 'OUTCOME', yields: 1, least: 10 },
]

/** Formats the outcome per host of a run with the `on` option. */
export function hostLines(context: CommandContext, report: HostReport): string[] {
  const rows = report.hosts.map(each => [
    printable(each.host),
    each.state,
    printable(each.task ?? ''),
    hostOutcomeText(context, each),
  ])
  const lines = tableLines(HOST_COLUMNS, rows, context.width, (text, column, row) =>
    row < 0 ? context.paint('bold', text) : column === 1 ? paintState(context, rows[row]![1]!, text) : text,
  )
  return report.omittedHosts === undefined ? lines : [...lines, printable(hostSummary(report))]
}

function hostOutcomeText({ zone }: CommandContext, { result, error, absentSince }: HostResult): string {
  if (absentSince !== undefined) return `since ${wallClockText(absentSince, zone)}`
  return error === undefined ? resultText(result) : printable(error)
}

const STYLE_BY_STATE: Readonly<Record<string, Style>> = {
  completed: 'green',
  scheduled: 'green',
  running: 'cyan',
  queued: 'cyan',
  paused: 'yellow',
  waiting: 'yellow',
  done: 'green',
  retrying: 'yellow',
  missed: 'yellow',
  absent: 'yellow',
  skipped: 'yellow',
  cancelled: 'yellow',
  failed: 'red',
  dead: 'red',
  unknown: 'red',
}

export function paintState(context: CommandContext, state: string, text = state): string {
  const style = STYLE_BY_STATE[state.trim()]
  return style === undefined ? text : context.paint(style, text)
}

const PROGRESS_BAR_DELAY_MS = 1000
const REDRAW_INTERVAL_MS = 100
const BAR_WIDTH = 24

/** Draws a share from 0 to 1. */
export function barText(share: number): string {
  return `[${'#'.repeat(Math.round(share * BAR_WIDTH)).padEnd(BAR_WIDTH, '-')}]`
}

/** A progress bar on stderr for work of more than a second; in terminals only, and removed at the end. */
export class ProgressBar {
  readonly #context: CommandContext
  readonly #label: string
  readonly #total: number
  readonly #startedAt: number
  #drawnAt = Number.NEGATIVE_INFINITY

  constructor(context: CommandContext, what: string, total: number) {
    this.#context = context
    this.#label = what
    this.#total = total
    this.#startedAt = context.now
  }

  /** `done` is the number of finished items. */
  show(done: number): void {
    const { now, world, json } = this.#context
    const elapsedMs = now - this.#startedAt
    if (
      json ||
      world.stderr.isTTY !== true ||
      elapsedMs < PROGRESS_BAR_DELAY_MS ||
      now - this.#drawnAt < REDRAW_INTERVAL_MS
    )
      return
    this.#drawnAt = now
    const share = this.#total === 0 ? 1 : Math.min(1, done / this.#total)
    const left = share === 0 ? '' : `, ${formatDuration((elapsedMs / share) * (1 - share))} left`
    const text = `${this.#label} ${barText(share)} ${done}/${this.#total}${left}`
    world.stderr.write(`\r\x1b[K${text.slice(0, (world.stderr.columns ?? 80) - 1)}`)
  }

  /** Removes the bar. */
  end(): void {
    if (this.#drawnAt === Number.NEGATIVE_INFINITY) return
    this.#drawnAt = Number.NEGATIVE_INFINITY
    this.#context.world.stderr.write('\r\x1b[K')
  }
}
