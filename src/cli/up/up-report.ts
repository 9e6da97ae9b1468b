/** The output of `carillon up`: one line per run or event, as text or JSON. */

import { TOKEN_CALLER_NAME } from '../../api/contracts/access.ts'
import { redact, redactField } from '../../lib/redact.ts'
import { nodeText, printable } from '../../lib/text.ts'
import { discardedText } from '../../model/task/failures/discarded.ts'
import { roleChangeText } from '../../model/task/monitoring/instance-texts.ts'
import type { RunView } from '../../model/task/views.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import { pluralize } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import { outcomeText, paintState } from '../progress.ts'
import { truncate } from '../table.ts'
import { formatDuration, timeText, wallClockText } from '../texts.ts'
import type { UpLog } from './up-log.ts'

const COMMAND_WIDTH_MAX = 40

interface ReportOptions {
  /** Prints problems only. */
  readonly quiet: boolean
  /**
   * The handlers of this process. The engine may report them as missing until they are registered, so those reports are
   * suppressed.
   */
  readonly own: ReadonlySet<string>
  /** Set this only for a terminal. A log is stored and shared, and a result can be confidential. */
  readonly showsResults?: boolean | undefined
  /** If set, all output goes to this structured log. */
  readonly log?: UpLog | undefined
}

export class UpReport {
  readonly #context: CommandContext
  readonly #options: ReportOptions
  readonly #liveOrLeaving = new Set<string>()
  /** Event lines that are buffered until the startup banner has been printed. */
  #bufferedLines: string[] | undefined = []
  /** The crontab command of each task ID. Run events do not include the command. */
  readonly #commandByTaskId = new Map<string, string>()

  constructor(context: CommandContext, options: ReportOptions) {
    this.#context = context
    this.#options = options
  }

  /** Makes the output identify the runs of these tasks by their commands. */
  name(tasks: Iterable<{ readonly id: string; readonly command: string }>): void {
    for (const { id, command } of tasks) this.#commandByTaskId.set(id, redact(command))
  }

  /** Prints a line immediately, unless the output is JSON. */
  print(line: string): void {
    if (!this.#context.json && this.#options.log === undefined) this.#write(line)
  }

  printUnlessQuiet(line: string): void {
    if (!this.#options.quiet) this.print(line)
  }

  /** Prints a structured event if the output is JSON. */
  printJson(type: string, fields: object): void {
    const { log } = this.#options
    if (log !== undefined) log.data(type, fields)
    else if (this.#context.json) this.#write(JSON.stringify({ at: this.#context.now, type, ...fields }))
  }

  /** Reports a problem that is not an engine event. */
  warn(text: string): void {
    const { log } = this.#options
    if (log === undefined) this.#context.warn(`carillon: ${text}`)
    else log.warn(redact(text))
  }

  /** Reports the error that ends the program, and returns the exit code. */
  fail(error: unknown): number {
    const { log } = this.#options
    if (log === undefined) return this.#context.fail(error)
    const { code, message, exit } = toCliFailure(error)
    log.fatal(code, message)
    return exit
  }

  /** Prints the buffered lines and stops buffering. */
  flush(): void {
    const held = this.#bufferedLines ?? []
    this.#bufferedLines = undefined
    for (const line of held) this.#write(line)
  }

  event(given: EngineEvent): void {
    const event =
      given.type === 'run' || given.type === 'retry' ? { ...given, run: withRedactedError(given.run) } : given
    const { type, ...fields } = event
    if (type === 'no-worker' && (event.waiting === 0 || this.#options.own.has(event.name))) return
    const { log } = this.#options
    const isLeaving = event.type === 'member' && this.#trackLeaving(event)
    const text =
      isLeaving && event.state === 'gone'
        ? `node ${nodeText(event)} is leaving the mesh`
        : this.#describeEvent(event)
    if (log !== undefined) return log.event(event, text ?? type, isLeaving)
    if (this.#context.json)
      return this.#printOrBuffer(JSON.stringify({ at: this.#context.now, type, ...fields }))
    if (text === undefined) return
    // A run's line already starts with its scheduled time.
    if (type === 'run' || type === 'retry') return this.#printOrBuffer(`  ${text}`)
    const line = `  ${wallClockText(this.#context.now, this.#context.zone)}  ${text}`
    const isRoutine =
      isLeaving ||
      type === 'changed' ||
      (event.type === 'member' && (event.state === 'live' || event.role !== undefined))
    this.#printOrBuffer(isRoutine ? line : this.#context.paint('yellow', line))
  }

  /** Reports an attempt that a worker has executed. */
  attempt(given: RunView): void {
    const run = withRedactedError(given)
    const { log, quiet } = this.#options
    if (log !== undefined) log.attempt(run)
    else if (this.#context.json)
      this.#printOrBuffer(JSON.stringify({ at: this.#context.now, type: 'attempt', run }))
    else if (!quiet || !endedNormally(run)) this.#printOrBuffer(`  ${this.#formatRunLine(run)}`)
  }

  /** Returns true if the member leaves on purpose. A member that fails is `away` before it is `gone`. */
  #trackLeaving({ store, state, role }: Extract<EngineEvent, { type: 'member' }>): boolean {
    const isLeaving =
      role === undefined && (state === 'gone' || state === 'removed') && this.#liveOrLeaving.has(store)
    if (state === 'live' || (isLeaving && state === 'gone')) this.#liveOrLeaving.add(store)
    else this.#liveOrLeaving.delete(store)
    return isLeaving
  }

  #printOrBuffer(line: string): void {
    if (this.#bufferedLines === undefined) this.#write(line)
    else this.#bufferedLines.push(line)
  }

  #write(line: string): void {
    void this.#context.print(line)
  }

  #describeEvent(event: EngineEvent): string | undefined {
    const { zone } = this.#context
    switch (event.type) {
      case 'run': {
        return this.#options.quiet && endedNormally(event.run) ? undefined : this.#formatRunLine(event.run)
      }
      case 'retry':
        return `${this.#formatRunLine(event.run)}; attempt ${event.run.attempt + 1} at ${timeText(event.nextAt, event.run.scheduledAt, zone)}`
      case 'missed':
        return `caught up: ${printable(event.task)} missed ${pluralize(event.count, 'occurrence')} from ${wallClockText(event.from, zone)} to ${timeText(event.to, event.from, zone)}${event.why === undefined ? ' while no node was available' : `: ${printable(event.why)}`}`
      case 'no-worker':
        return `no worker has the handler '${printable(event.name)}': ${event.waiting} waiting`
      case 'late-end':
        return `${printable(event.run)} ${event.ended} after attempt ${event.attempt} was abandoned`
      case 'clock-jump':
        return `the system clock jumped ${event.byMs > 0 ? 'forward' : 'back'} by ${formatDuration(event.byMs)}`
      case 'store-full':
        return event.full
          ? `not accepting new tasks: ${printable(event.why ?? 'the disk is full, or too many files are open')}`
          : 'accepting new tasks again'
      case 'member': {
        if (event.role !== undefined)
          return this.#options.quiet ? undefined : roleChangeText(event.name, event.role, event.state)
        if (this.#options.quiet && event.state === 'live') return undefined
        return `node ${nodeText(event)} is ${event.state}${event.addresses.length === 0 ? '' : `, at ${event.addresses.join(', ')}`}`
      }
      case 'changed':
        // Calls made with the node's own token come from the local operator and are not printed.
        return event.by === TOKEN_CALLER_NAME || this.#options.quiet
          ? undefined
          : `${event.by} called ${event.call}${event.id === null ? '' : ` ${printable(event.id)}`}`
      case 'dead-letters-discarded':
        return discardedText(event)
      case 'drained':
        return 'this node has left the mesh'
      case 'refused':
        return `${event.code}: ${printable(event.line)}`
      default:
        return undefined
    }
  }

  #formatRunLine(run: RunView): string {
    const isFirst = run.startedAt !== null && run.attempt <= 1 && run.backfillOf === undefined
    const late = isFirst ? latenessText((run.startedAt as number) - run.scheduledAt) : ''
    const isShown = this.#options.showsResults || run.error !== undefined || run.resultError !== undefined
    const outcome = isShown ? redact(outcomeText(run, 120)) : ''
    const isText = run.error !== undefined || (run.name === 'command' && outcome !== '')
    const state = `${paintState(this.#context, run.state)}${this.#failureTimeText(run)}${isText ? ':' : ''}`
    const time = wallClockText(run.scheduledAt, this.#context.zone)
    return `${time}  ${late.padEnd(7)}  ${this.#runLabel(run)} ${state} ${outcome}`.trimEnd()
  }

  /** Formats the time at which an attempt failed, which may be hours after the scheduled time. */
  #failureTimeText({ state, attempt, scheduledAt, endedAt }: RunView): string {
    if (state === 'completed' || state === 'cancelled') return ''
    const at = timeText(endedAt ?? this.#context.now, scheduledAt, this.#context.zone)
    return ` at ${at}${state === 'retrying' || state === 'failed' ? ` (attempt ${attempt})` : ''}`
  }

  /**
   * Returns the label of a run in the log, which is normally its handler name. Shell tasks all have the same handler,
   * so their label is the command.
   */
  #runLabel(run: RunView): string {
    const { name, task } = run
    const command = name === 'command' ? this.#commandByTaskId.get(task) : undefined
    // The trailing space separates the command's last word from the state that follows.
    const shown =
      command === undefined ? printable(name) : `$ ${truncate(printable(command), COMMAND_WIDTH_MAX)} `
    // Include the task ID of an unsuccessful run, for use with `carillon explain`.
    if (!endedNormally(run)) return `${shown}${command === undefined ? ' ' : ''}(${printable(task)})`
    return name === 'command' && command === undefined ? `command ${printable(task)}` : shown
  }
}

/**
 * Removes secrets from the error of a run. Errors of database drivers and of fetch often quote a URL with its
 * password.
 */
function withRedactedError(run: RunView): RunView {
  return run.error === undefined ? run : { ...run, error: JSON.parse(JSON.stringify(run.error, redactField)) }
}

function endedNormally({ state }: RunView): boolean {
  return state === 'completed' || state === 'cancelled'
}

/** Formats a delay, such as '12 ms' or '7m 23s'. Delays below 100 days fit in seven characters. */
function latenessText(ms: number): string {
  return ms < 9999.5 ? `${Math.max(0, ms).toFixed(0)} ms` : formatDuration(ms)
}
