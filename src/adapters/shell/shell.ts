/**
 * Runs shell tasks. The result contains the exit code, the signal, the duration, and the start and end of the output.
 * Shell tasks are disabled unless the `commands` option allows them.
 *
 * Like cron, a run reads the output until every process has closed it. Background jobs therefore count as part of the
 * run and do not die of SIGPIPE. Aborting the run terminates them too.
 */

import {
  type AllowedCommand,
  ANY_COMMAND,
  type CommandPayload,
  DEFAULT_SHELL,
  whyForbidden,
} from '../../model/task/allowed-commands.ts'
import { RESULT_BYTES_MAX } from '../../model/wire/worker-protocol.ts'
import type { Timer } from '../../ports/clock.ts'
import { monotonicNow, setTimer } from '../system/native-time.ts'
import { assertPosix } from '../system/platform.ts'
import { findAccount } from './account.ts'
import { onClosed, ProcessGroup } from './process-group.ts'
import { cronEnvironment, nodeEnvironment, redactStoreUrl, startShell } from './shell-process.ts'

export interface ShellCommand {
  readonly command: string
  /** The shell to invoke with `-c command`. Defaults to `/bin/sh`. */
  readonly shell?: string | undefined
  /** The working directory. Defaults to this process's directory, or to HOME with `as: 'cron'`. */
  readonly cwd?: string | undefined
  /** Variables to add to the inherited environment, or to the cron environment with `as: 'cron'`. */
  readonly env?: Readonly<Record<string, string>> | undefined
  /** Set to `cron` to use the working directory and environment that cron would provide. */
  readonly as?: 'cron' | undefined
  /** The user who runs a command with `as: 'cron'`. Defaults to the user of this process. */
  readonly user?: string | undefined
  readonly stdin?: string | undefined
  /** Maximum bytes retained from each output stream. Defaults to 64 KiB. */
  readonly outputMaxBytes?: number | undefined
  /** Milliseconds between SIGTERM and SIGKILL after an abort. Defaults to 5,000. */
  readonly killAfterMs?: number | undefined
}

export interface CommandResult {
  readonly exitCode: number | null
  readonly signal: string | null
  readonly durationMs: number
  readonly stdout: string
  readonly stderr: string
  readonly stdoutTruncated: boolean
  readonly stderrTruncated: boolean
}

/** The command ended with an exit code other than 0, or by a signal. */
export class CommandFailed extends Error {
  override readonly name = 'CommandFailed'
  readonly result: CommandResult
  /** The output is also available directly on the error, as with Node's `execFile`. */
  readonly stdout: string
  readonly stderr: string

  constructor(result: CommandResult) {
    const how = result.signal === null ? `exit code ${result.exitCode}` : `signal ${result.signal}`
    // Many commands report errors on stdout, by themselves or through `2>&1`.
    const last = lastLine(result.stderr) || lastLine(result.stdout)
    super(last === '' ? how : `${how}: ${last.slice(0, 500)}`)
    this.result = result
    this.stdout = result.stdout
    this.stderr = result.stderr
  }
}

function lastLine(text: string): string {
  return text.trim().split('\n').at(-1) ?? ''
}

const OUTPUT_MAX_BYTES = 64 * 1024
/** JSON needs six bytes for a control character. Two streams of this size fit in a result, whatever they contain. */
const BINARY_OUTPUT_MAX_BYTES = 16 * 1024
const KILL_AFTER_MS = 5000
/** How long to wait for the output to close after SIGKILL. A process outside the group may be holding it open. */
const OUTPUT_CLOSE_TIMEOUT_MS = 1000

/** Resolves when the command exits, even if it fails. Rejects if the shell cannot be started, or after an abort before its start. */
export async function runCommand(spec: ShellCommand, signal: AbortSignal): Promise<CommandResult> {
  const { shell = DEFAULT_SHELL, outputMaxBytes = OUTPUT_MAX_BYTES, killAfterMs = KILL_AFTER_MS } = spec
  const environment =
    spec.as === 'cron'
      ? cronEnvironment(shell, await findAccount(spec.user), spec.env)
      : nodeEnvironment(spec.env)
  const startedAt = monotonicNow()
  const { child, pid, stdin, ...output } = await startShell(
    shell,
    spec.command,
    { ...environment, cwd: spec.cwd ?? environment.cwd },
    { hasInput: spec.stdin !== undefined && spec.stdin !== '', signal },
  )
  const group = new ProcessGroup(pid)
  const stdout = new HeadTailBuffer(outputMaxBytes)
  const stderr = new HeadTailBuffer(outputMaxBytes)
  output.stdout.on('data', (chunk: Buffer) => stdout.add(chunk))
  output.stderr.on('data', (chunk: Buffer) => stderr.add(chunk))
  stdin?.on('error', () => undefined) // a command may leave its input unread
  stdin?.end(spec.stdin)
  return new Promise(resolve => {
    let drainTimer: Timer | undefined
    const abort = (): void => {
      group.end(killAfterMs)
      drainTimer = setTimer(killAfterMs + OUTPUT_CLOSE_TIMEOUT_MS, () => {
        output.stdout.destroy()
        output.stderr.destroy()
      })
    }
    onClosed(child, [output.stdout, output.stderr], (exitCode, ended) => {
      signal.removeEventListener('abort', abort)
      drainTimer?.cancel()
      group.release()
      resolve({
        exitCode,
        signal: ended,
        durationMs: Math.round(monotonicNow() - startedAt),
        stdout: redactStoreUrl(stdout.text()),
        stderr: redactStoreUrl(stderr.text()),
        stdoutTruncated: stdout.truncated,
        stderrTruncated: stderr.truncated,
      })
    })
    if (signal.aborted) abort()
    else signal.addEventListener('abort', abort, { once: true })
  })
}

interface ShellHandlerOptions {
  /** The allowed commands, or `true` for all. The array may change while the handler is in use. */
  readonly allow: boolean | readonly AllowedCommand[]
  /** Resolves when the allowlist is final. An unlisted command waits for this before it is rejected. */
  readonly complete?: Promise<void> | undefined
}

interface ShellRun {
  readonly taskId?: string
  readonly payload: unknown
  readonly signal: AbortSignal
  readonly scheduledAt?: number
  readonly backfilled?: boolean
  readonly meta?: Readonly<Record<string, string>>
}

/** The handler of shell tasks; its payload is a ShellCommand. A failed command fails the attempt. */
export function shellHandler(options: ShellHandlerOptions): (run: ShellRun) => Promise<CommandResult> {
  assertPosix('commands')
  const allowed = entriesOf(options.allow)
  return async run => {
    let spec = parseShellCommand(run.payload)
    if (whyForbidden(spec, allowed) !== undefined) {
      await options.complete
      spec = currentLineOf(run, spec, allowed) ?? spec
      checkAllowed(spec, allowed)
    }
    const result = await runCommand(
      { ...spec, env: { ...occurrenceEnv(run, spec), ...spec.env } },
      run.signal,
    )
    if (result.exitCode !== 0) throw new CommandFailed(result)
    return fitResultLimit(result)
  }
}

/** Truncates the output further if necessary, because an oversized result would fail a command that succeeded. */
function fitResultLimit(result: CommandResult): CommandResult {
  if (Buffer.byteLength(JSON.stringify(result)) <= RESULT_BYTES_MAX) return result
  const fitted = { ...result }
  for (const stream of ['stdout', 'stderr'] as const) {
    const output = new HeadTailBuffer(BINARY_OUTPUT_MAX_BYTES)
    output.add(Buffer.from(result[stream]))
    fitted[stream] = output.text()
    fitted[`${stream}Truncated`] ||= output.truncated
  }
  return fitted
}

/**
 * Returns the environment variables that tell a command its scheduled time, its meta and whether it is a backfill.
 * Crontab entries get them only during a backfill, so that their normal environment matches cron's.
 */
function occurrenceEnv(
  { scheduledAt, backfilled = false, meta = {} }: ShellRun,
  { as }: ShellCommand,
): Record<string, string> {
  if (scheduledAt === undefined || (as === 'cron' && !backfilled)) return {}
  return {
    CARILLON_SCHEDULED_AT: new Date(scheduledAt).toISOString(),
    ...(backfilled && { CARILLON_BACKFILLED: '1' }),
    ...(Object.keys(meta).length > 0 && { CARILLON_META: JSON.stringify(meta) }),
  }
}

/** Throws a non-retryable error unless the allowlist admits the payload. */
export function checkAllowed(payload: unknown, allow: ShellHandlerOptions['allow']): void {
  const why = whyForbidden(parseShellCommand(payload), entriesOf(allow))
  if (why !== undefined) throw nonRetryableError(why)
}

function entriesOf(allow: ShellHandlerOptions['allow']): readonly AllowedCommand[] {
  if (typeof allow !== 'boolean') return allow
  return allow ? [ANY_COMMAND] : []
}

/** A run that is due at startup can have the variables that its crontab had before the restart. */
function currentLineOf(
  { taskId }: ShellRun,
  { command }: CommandPayload,
  allowed: readonly AllowedCommand[],
): CommandPayload | undefined {
  return allowed
    .filter(entry => typeof entry !== 'string')
    .findLast(
      ({ owner, payload }) => owner !== undefined && owner.task === taskId && payload.command === command,
    )?.payload
}

function parseShellCommand(payload: unknown): ShellCommand {
  const { command, shell, cwd, env, stdin, as, user } = (payload ?? {}) as Record<string, unknown>
  if (typeof command !== 'string' || command === '')
    throw nonRetryableError('A shell task needs a command: { command: "..." }')
  for (const [field, value] of Object.entries({ shell, cwd, stdin, user })) {
    if (value !== undefined && typeof value !== 'string')
      throw nonRetryableError(`${field} of a shell task must be a string, not ${typeof value}.`)
  }
  const isEnv =
    typeof env === 'object' && env !== null && Object.values(env).every(value => typeof value === 'string')
  if (env !== undefined && !isEnv)
    throw nonRetryableError('env of a shell task must be an object with string values.')
  if (as !== undefined && as !== 'cron')
    throw nonRetryableError("`as` of a shell task must be 'cron' or undefined.")
  if (user !== undefined && as !== 'cron')
    throw nonRetryableError(
      "`user` of a shell task requires as: 'cron', because the node's environment is private.",
    )
  return {
    command,
    as,
    user: user as string,
    shell: shell as string,
    cwd: cwd as string,
    env: env as Record<string, string>,
    stdin: stdin as string,
  }
}

/** An error that is not retried. */
function nonRetryableError(message: string): Error {
  return Object.assign(new Error(message), { retryable: false })
}

/** Retains the start and the end of a stream, with half of `maxBytes` for each. */
class HeadTailBuffer {
  readonly #bytesPerEnd: number
  #head: Buffer = Buffer.alloc(0)
  #tail: Buffer = Buffer.alloc(0)
  truncated = false

  constructor(maxBytes: number) {
    this.#bytesPerEnd = Math.max(1, Math.floor(maxBytes / 2))
  }

  add(chunk: Buffer): void {
    const room = this.#bytesPerEnd - this.#head.length
    if (room > 0) this.#head = Buffer.concat([this.#head, chunk.subarray(0, room)])
    const rest = chunk.subarray(Math.max(0, room))
    if (rest.length === 0) return
    const tail = Buffer.concat([this.#tail, rest.subarray(-this.#bytesPerEnd)])
    if (tail.length > this.#bytesPerEnd || rest.length > this.#bytesPerEnd) this.truncated = true
    this.#tail = tail.subarray(-this.#bytesPerEnd)
  }

  text(): string {
    // Decode complete output in one piece, because a multi-byte character may span both halves.
    if (!this.truncated) return Buffer.concat([this.#head, this.#tail]).toString()
    return `${this.#head.toString()}\n[...]\n${this.#tail.toString()}`
  }
}
