/**
 * The context in which a command runs. Streams, environment, clock and node access are injected, so that a test can run
 * a command in-process and read its output. The context also decides whether to use colour, and keeps control
 * characters in payloads and logs from reaching the terminal.
 */

import { readFile } from 'node:fs/promises'
import { styleText } from 'node:util'
import { isCarillonError } from '../errors.ts'
import { textOfFile } from '../lib/decode.ts'
import { redact, redactUrl } from '../lib/redact.ts'
import { printable, withoutControls } from '../lib/text.ts'
import { CliError, EXIT, usageError } from './arguments.ts'
import { type Flag, Flags } from './flags.ts'
import type { NodeConnector } from './remote.ts'

interface Output {
  /** Returns false if the caller should wait for the 'drain' event. */
  write(text: string): boolean
  once?(event: 'drain', listener: () => void): unknown
  readonly isTTY?: boolean | undefined
  readonly columns?: number | undefined
}

/** The process and machine facilities that the CLI uses. Tests substitute their own. */
export interface CliEnvironment {
  readonly stdout: Output
  readonly stderr: Output
  readonly stdin: AsyncIterable<string | Uint8Array> & { readonly isTTY?: boolean | undefined }
  readonly env: Readonly<Record<string, string | undefined>>
  readonly now: () => number
  /** This machine's IANA zone, in which times are shown. */
  readonly zone: string
  /** The reason why the time zone could not be determined, if UTC is used as a fallback. */
  readonly zoneDoubt?: string | undefined
  readonly nodes: NodeConnector
  readonly sleep: (ms: number) => Promise<void>
  /** Called when the output pipe is closed, as in `carillon up | head`. Without this callback, the process exits. */
  onBrokenPipe?: (() => void) | undefined
}

export type Style = 'bold' | 'dim' | 'red' | 'green' | 'yellow' | 'cyan'

// biome-ignore lint/suspicious/noControlCharactersInRegex: a style starts with the escape character
const STYLE_PATTERN = /(\u001b\[(?:1|2|22|3[12369])m)/

const CONNECTION_ERROR_CODES = new Set([
  'UNREACHABLE',
  'UNAUTHORIZED',
  'NOT_CONNECTED',
  'SECRET_DIFFERS',
  'OTHER_MESH',
  'OTHER_VERSION',
  'TOKEN_REFUSED',
])
const STDIN_BYTES_MAX = 256 * 1024 * 1024

/** The flags that select the node to which a command connects. */
const CONNECTION_FLAGS: readonly Flag[] = ['--data', '--url', '--token-file', '--join', '--store', '--mesh']

export class CommandContext {
  /** The process's streams, environment variables and clock. */
  readonly world: CliEnvironment
  readonly json: boolean
  readonly #stdoutHasColour: boolean
  readonly #stderrHasColour: boolean
  readonly #cleanups: (() => Promise<void>)[] = []
  flags = new Flags()

  constructor(world: CliEnvironment, json: boolean) {
    this.world = world
    this.json = json
    this.#stdoutHasColour = hasColour(world.stdout, world.env)
    this.#stderrHasColour = hasColour(world.stderr, world.env)
  }

  get now(): number {
    return this.world.now()
  }

  get zone(): string {
    return this.world.zone
  }

  /** The terminal width in columns. Undefined if stdout is not a terminal, in which case output is not truncated. */
  get width(): number | undefined {
    const { isTTY, columns } = this.world.stdout
    return isTTY === true ? Math.max(40, columns ?? 80) : undefined
  }

  /** Registers a cleanup function to run when the command ends. */
  addCleanup(close: () => Promise<void>): void {
    this.#cleanups.push(close)
  }

  async end(): Promise<void> {
    // Ignore cleanup errors, because the command has already reported its outcome.
    for (const close of this.#cleanups.splice(0)) await close().catch(() => undefined)
  }

  /**
   * Adds the current connection flags to each command quoted in a hint. For example, `carillon ls` becomes `carillon ls
   * --data DIR`.
   */
  withConnectionFlags(advice: string): string {
    const flagsOf = (flags: readonly Flag[]): string =>
      flags
        .flatMap(flag =>
          [this.flags.given.get(flag) ?? []]
            .flat()
            .map(
              value =>
                ` ${flag} ${shellQuote(flag === '--store' ? redactUrl(String(value)) : String(value))}`,
            ),
        )
        .join('')
    return advice.replace(
      /`(carillon (?!help )(\w+)(?![^`]*--(?:help|data))[^`]*?)( -- [\w.:-]+)?`/g,
      (_, command, name, operand = '') => {
        // `carillon up` starts a node instead of connecting to one, so only the storage flags apply to it.
        return `\`${command}${flagsOf(name === 'up' ? ['--data', '--store'] : CONNECTION_FLAGS)}${operand}\``
      },
    )
  }

  /** Prints one or more lines on stdout. Of all control sequences, only the styles of `paint` reach the terminal. */
  print(text: string): Promise<void> {
    const parts = this.#stdoutHasColour ? text.split(STYLE_PATTERN) : [text]
    return this.printVerbatim(parts.map((part, i) => (i % 2 === 0 ? withoutControls(part) : part)).join(''))
  }

  /** Prints a line of a file whose bytes must not change, respecting backpressure. */
  async printVerbatim(text: string): Promise<void> {
    const { stdout } = this.world
    if (stdout.write(`${text}\n`) || stdout.once === undefined) return
    await new Promise<void>(resolve => stdout.once?.('drain', resolve))
  }

  /** Prints human-readable text. Prints nothing with `--json`. */
  async printUnlessJson(text: string): Promise<void> {
    if (!this.json) await this.print(text)
  }

  /** Prints a value as one line of JSON. */
  async printJson(value: unknown): Promise<void> {
    await this.print(JSON.stringify(value))
  }

  /** Prints a line on stderr, with secrets redacted. */
  warn(text: string): void {
    this.world.stderr.write(`${printable(redact(text))}\n`)
  }

  paint(style: Style, text: string): string {
    return this.#stdoutHasColour ? styleText(style, text, { validateStream: false }) : text
  }

  /** Reports the error that ended the command, in one line, and returns the exit code. */
  fail(error: unknown): number {
    const { code, message, exit } = toCliFailure(error)
    const { stderr, env } = this.world
    if (this.json) stderr.write(`${JSON.stringify({ error: { code, message } })}\n`)
    else {
      const name = this.#stderrHasColour
        ? styleText('red', 'carillon:', { validateStream: false })
        : 'carillon:'
      stderr.write(`${name} ${message}\n`)
    }
    if (env.CARILLON_DEBUG === '1' && error instanceof Error) stderr.write(`${redact(error.stack ?? '')}\n`)
    return exit
  }

  /**
   * Reads a file, or stdin for `-`, and strips the byte order mark. `what` names the input in errors, such as 'the
   * crontab'. Encodings other than UTF-8 and UTF-16 are rejected, because a replacement character would alter a path or
   * name.
   */
  async read(path: string, what: string, decode = textOfFile): Promise<string> {
    if (path === '-') return decode(await this.readStdin(what), `${what} on stdin`)
    const bytes = await readFile(path).catch(error => Promise.reject(unreadableFileError(error, path, what)))
    return decode(bytes, `${what} ${path}`)
  }

  /** True if the user can answer prompts: no stream is redirected, and neither `--json` nor the CI variable is set. */
  get isInteractive(): boolean {
    const { stdin, stdout, stderr, env } = this.world
    return !this.json && !env.CI && [stdin, stdout, stderr].every(({ isTTY }) => isTTY === true)
  }

  /** Asks a question whose default answer is no. It closes stdin, so a command can ask only once. */
  async confirm(question: string): Promise<boolean> {
    this.world.stderr.write(`${question} [y/N] `)
    // A terminal delivers its input line by line.
    for await (const line of this.world.stdin) return /^y(?:es)?$/i.test(Buffer.from(line).toString().trim())
    return false
  }

  /** Reads stdin to its end. */
  async readStdin(what: string): Promise<Buffer> {
    const chunks: Buffer[] = []
    let bytes = 0
    for await (const chunk of this.world.stdin) {
      const buffer = Buffer.from(chunk as Uint8Array)
      bytes += buffer.length
      if (bytes > STDIN_BYTES_MAX)
        throw usageError(
          `Cannot read ${what} from stdin: it exceeds ${STDIN_BYTES_MAX} bytes. Pass a file instead.`,
        )
      chunks.push(buffer)
    }
    return Buffer.concat(chunks)
  }
}

/** Creates the usage error for a file that cannot be read, including a remedy. */
export function unreadableFileError(error: unknown, path: string, what: string): CliError {
  const { code, message } = error as NodeJS.ErrnoException
  const looksLikeSecret = /^[\w+,-]{24,}$|^[\w+/,=]{24,}=$/.test(path)
  if (code === 'ENOENT' && /key|token/.test(what) && looksLikeSecret)
    return usageError(
      `Cannot find ${what}. You seem to have passed the secret itself instead of a file path. Pass the path of a file that contains the secret.`,
    )
  const named = `${what} ${path}`
  if (code === 'ENOENT') return usageError(`Cannot find ${named}. Check the path.`)
  if (code === 'EISDIR') return usageError(`Cannot read ${named}: it is a directory. Pass a file.`)
  if (code === 'EACCES' || code === 'EPERM')
    return usageError(`No permission to read ${named}. Make the file readable by the current user.`)
  return usageError(`Cannot read ${named}: ${message}`)
}

interface CliFailure {
  readonly code: string
  readonly message: string
  readonly exit: number
}

/** Converts any error to a code, a one-line message and an exit code. */
export function toCliFailure(error: unknown): CliFailure {
  if (error instanceof CliError)
    return { code: error.code, message: oneLine(error.message), exit: error.exit }
  if (isCarillonError(error)) {
    const code: string = error.code
    const exit =
      code === 'INVALID' ? EXIT.usage : CONNECTION_ERROR_CODES.has(code) ? EXIT.unreachable : EXIT.failed
    return { code, message: oneLine(error.message), exit }
  }
  const why = error instanceof Error ? `${error.name}: ${error.message}` : String(error)
  const message = `Internal error: ${why}. Set CARILLON_DEBUG=1 to see the stack trace.`
  return { code: 'INTERNAL', message: oneLine(message), exit: EXIT.failed }
}

function oneLine(text: string): string {
  return printable(
    redact(text)
      .trim()
      .replace(/\s*\n\s*/g, ' '),
  )
}

/** Quotes an argument of a command that the user may type on this system. cmd.exe knows only double quotes. */
export function shellQuote(text: string): string {
  if (process.platform !== 'win32') return posixQuote(text)
  if (/^[\w+:./\\-]+$/.test(text)) return text
  // A backslash is special only before a quote.
  return `"${text.replace(/\\+(?="|$)/g, '$&$&').replaceAll('"', '""')}"`
}

export function posixQuote(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
}

/** Colour is on for terminals. NO_COLOR disables it, and FORCE_COLOR enables it for other outputs. */
export function hasColour(output: Output, env: CliEnvironment['env']): boolean {
  if ((env.NO_COLOR ?? '') !== '') return false
  if (env.FORCE_COLOR !== undefined) return env.FORCE_COLOR !== '0' && env.FORCE_COLOR !== 'false'
  return output.isTTY === true && env.TERM !== 'dumb'
}

/**
 * Streams a JSON array with one item per line. Consumers can parse it whole or line by line, and the list is never held
 * in memory.
 */
export async function printJsonArray(
  context: CommandContext,
  items: AsyncIterable<object> | Iterable<object>,
): Promise<void> {
  let before = ''
  for await (const item of items) {
    await context.print(before === '' ? '[' : `${before},`)
    before = JSON.stringify(item)
  }
  await context.print(before === '' ? '[]' : `${before}\n]`)
}
