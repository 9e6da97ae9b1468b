/**
 * Shell tasks: runs a command of the user's, and returns its exit code, signal, duration, and the beginning and end of its
 * output. Off unless the operator allows it (`commands`).
 *
 * Like cron, a run reads the output until all processes that have it have closed it: a background job belongs to the run,
 * and would die of SIGPIPE without a reader. An abort ends them all.
 */

import { ProcessGroup } from './process-group.ts'
import { cronEnvironment, nodeEnvironment, startShell, withoutStoreUrl } from './shell-process.ts'

export interface ShellCommand {
  readonly command: string
  /** Default: `/bin/sh`. Called with `-c command`. */
  readonly shell?: string | undefined
  /** Default: that of this process, or HOME for `as: 'cron'`. */
  readonly cwd?: string | undefined
  /** Added to the environment of this process, or to cron's. */
  readonly env?: Readonly<Record<string, string>> | undefined
  /** `cron`: the command gets the folder and environment that cron would give it. */
  readonly as?: 'cron' | undefined
  readonly stdin?: string | undefined
  /** Bytes that are kept of each stream. Default: 64 KiB. */
  readonly outputMaxBytes?: number | undefined
  /** From SIGTERM to SIGKILL after an abort, ms. Default: 5,000. */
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
  /** On the error itself, like those of Node's `execFile`. */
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
const KILL_AFTER_MS = 5000
/** A process outside the group may still hold the output after the kill: how long to wait for it, ms. */
const DRAIN_MS = 1000

/** Resolves when the command has ended, in whatever way; rejects only if its shell can't be started. */
export async function runCommand(spec: ShellCommand, signal: AbortSignal): Promise<CommandResult> {
  const { shell = '/bin/sh', outputMaxBytes = OUTPUT_MAX_BYTES, killAfterMs = KILL_AFTER_MS } = spec
  const environment = spec.as === 'cron' ? cronEnvironment(shell, spec.env) : nodeEnvironment(spec.env)
  const startedAt = performance.now()
  const { child, pid, stdin, ...output } = await startShell(
    shell,
    spec.command,
    { ...environment, cwd: spec.cwd ?? environment.cwd },
    { hasInput: spec.stdin !== undefined && spec.stdin !== '', signal },
  )
  const group = new ProcessGroup(pid)
  const stdout = new Ends(outputMaxBytes)
  const stderr = new Ends(outputMaxBytes)
  output.stdout.on('data', (chunk: Buffer) => stdout.add(chunk))
  output.stderr.on('data', (chunk: Buffer) => stderr.add(chunk))
  stdin?.on('error', () => undefined) // a command may leave its input unread
  stdin?.end(spec.stdin)
  return new Promise(resolve => {
    let drainTimer: NodeJS.Timeout | undefined
    const abort = (): void => {
      group.end(killAfterMs)
      drainTimer = setTimeout(() => {
        output.stdout.destroy()
        output.stderr.destroy()
      }, killAfterMs + DRAIN_MS)
    }
    child.once('close', (exitCode, ended) => {
      signal.removeEventListener('abort', abort)
      clearTimeout(drainTimer)
      group.release()
      resolve({
        exitCode,
        signal: ended,
        durationMs: Math.round(performance.now() - startedAt),
        stdout: withoutStoreUrl(stdout.text()),
        stderr: withoutStoreUrl(stderr.text()),
        stdoutTruncated: stdout.truncated,
        stderrTruncated: stderr.truncated,
      })
    })
    if (signal.aborted) abort()
    else signal.addEventListener('abort', abort, { once: true })
  })
}

interface ShellHandlerOptions {
  /** `true`: any command. Otherwise exactly these; a trailing `*` matches anything. */
  readonly allow: true | boolean | readonly string[]
  /** Until then commands may still be added to those that are allowed: one that is not there waits. */
  readonly complete?: Promise<void> | undefined
}

interface ShellRun {
  readonly payload: unknown
  readonly signal: AbortSignal
  readonly scheduledAt?: number
  readonly backfilled?: boolean
}

/** The handler of shell tasks; its payload is a ShellCommand. A failed command fails the attempt. */
export function shellHandler(options: ShellHandlerOptions): (run: ShellRun) => Promise<CommandResult> {
  return async run => {
    const spec = commandOf(run.payload)
    if (!isAllowed(spec.command, options.allow)) await options.complete
    if (!isAllowed(spec.command, options.allow)) throw fatal(notAllowed(spec.command))
    const result = await runCommand({ ...spec, env: { ...instantOf(run, spec), ...spec.env } }, run.signal)
    if (result.exitCode !== 0) throw new CommandFailed(result)
    return result
  }
}

/** A line of a crontab has what cron gives it, and more only in a backfill, which cron does not know. */
function instantOf(
  { scheduledAt, backfilled = false }: ShellRun,
  { as }: ShellCommand,
): Record<string, string> {
  if (scheduledAt === undefined || (as === 'cron' && !backfilled)) return {}
  return {
    CARILLON_SCHEDULED_AT: new Date(scheduledAt).toISOString(),
    ...(backfilled && { CARILLON_BACKFILLED: '1' }),
  }
}

export function notAllowed(command: string): string {
  return `The command ${JSON.stringify(command)} is not allowed on this node. Add it to \`commands\` (\`carillon up --commands\`).`
}

export function isAllowed(command: string, allow: ShellHandlerOptions['allow']): boolean {
  if (typeof allow === 'boolean') return allow
  return allow.some(each => (each.endsWith('*') ? command.startsWith(each.slice(0, -1)) : command === each))
}

function commandOf(payload: unknown): ShellCommand {
  const { command, shell, cwd, env, stdin, as } = (payload ?? {}) as Record<string, unknown>
  if (typeof command !== 'string' || command === '')
    throw fatal('A shell task needs a command: { command: "..." }')
  for (const [field, value] of Object.entries({ shell, cwd, stdin })) {
    if (value !== undefined && typeof value !== 'string')
      throw fatal(`${field} of a shell task must be a string, not ${typeof value}.`)
  }
  const isEnv =
    typeof env === 'object' && env !== null && Object.values(env).every(value => typeof value === 'string')
  if (env !== undefined && !isEnv) throw fatal('env of a shell task must be an object with string values.')
  if (as !== undefined && as !== 'cron') throw fatal("`as` of a shell task must be 'cron' or undefined.")
  return {
    command,
    as,
    shell: shell as string,
    cwd: cwd as string,
    env: env as Record<string, string>,
    stdin: stdin as string,
  }
}

/** An error that is not retried. */
function fatal(message: string): Error {
  return Object.assign(new Error(message), { retryable: false })
}

/** Keeps the first and the last half of the allowed bytes of a stream. */
class Ends {
  readonly #half: number
  #head: Buffer = Buffer.alloc(0)
  #tail: Buffer = Buffer.alloc(0)
  truncated = false

  constructor(maxBytes: number) {
    this.#half = Math.max(1, Math.floor(maxBytes / 2))
  }

  add(chunk: Buffer): void {
    const room = this.#half - this.#head.length
    if (room > 0) this.#head = Buffer.concat([this.#head, chunk.subarray(0, room)])
    const rest = chunk.subarray(Math.max(0, room))
    if (rest.length === 0) return
    const tail = Buffer.concat([this.#tail, rest.subarray(-this.#half)])
    if (tail.length > this.#half || rest.length > this.#half) this.truncated = true
    this.#tail = tail.subarray(-this.#half)
  }

  text(): string {
    // Complete output is decoded as one text: the halves may meet within a character.
    if (!this.truncated) return Buffer.concat([this.#head, this.#tail]).toString()
    return `${this.#head.toString()}\n[...]\n${this.#tail.toString()}`
  }
}
