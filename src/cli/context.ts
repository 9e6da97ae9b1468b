/**
 * The context of a command: streams, environment, clock and access to nodes, all passed in, so that a test can run a command
 * in its own process and read its output. It decides about colour, and keeps control characters of payloads and logs off the
 * terminal.
 */

import { readFile } from 'node:fs/promises'
import { styleText } from 'node:util'
import { isCarillonError } from '../errors.ts'
import { redact } from '../lib/redact.ts'
import { printable, textOfFile } from '../lib/text.ts'
import { CliError, EXIT, wrongUse } from './arguments.ts'
import { type Flag, Flags } from './flags.ts'
import type { Nodes } from './remote.ts'

interface Output {
  /** False: wait for 'drain'. */
  write(text: string): boolean
  once?(event: 'drain', listener: () => void): unknown
  readonly isTTY?: boolean | undefined
  readonly columns?: number | undefined
}

/** The machine as the CLI uses it. */
export interface World {
  readonly stdout: Output
  readonly stderr: Output
  readonly stdin: AsyncIterable<string | Uint8Array> & { readonly isTTY?: boolean | undefined }
  readonly env: Readonly<Record<string, string | undefined>>
  readonly now: () => number
  /** This machine's IANA zone, in which times are shown. */
  readonly zone: string
  /** Why the zone is unknown, and UTC is used instead. */
  readonly zoneDoubt?: string | undefined
  readonly nodes: Nodes
  /** Resolves after that long. */
  readonly sleep: (ms: number) => Promise<void>
  /** Called when the reader of the output has gone (`carillon up | head`); without it the process ends. */
  onBrokenPipe?: (() => void) | undefined
}

export type Style = 'bold' | 'dim' | 'red' | 'green' | 'yellow' | 'cyan'

const UNREACHABLE = new Set([
  'UNREACHABLE',
  'UNAUTHORIZED',
  'NOT_CONNECTED',
  'SECRET_DIFFERS',
  'OTHER_MESH',
  'OTHER_VERSION',
  'TOKEN_REFUSED',
])
const STDIN_BYTES_MAX = 256 * 1024 * 1024

/** The flags that name the node of a command. */
const NODE_FLAGS: readonly Flag[] = ['--data', '--url', '--token-file', '--join', '--mesh']

export class CommandContext {
  readonly world: World
  readonly json: boolean
  readonly #outColour: boolean
  readonly #errColour: boolean
  readonly #ends: (() => Promise<void>)[] = []
  flags = new Flags()

  constructor(world: World, json: boolean) {
    this.world = world
    this.json = json
    this.#outColour = hasColour(world.stdout, world.env)
    this.#errColour = hasColour(world.stderr, world.env)
  }

  get now(): number {
    return this.world.now()
  }

  get zone(): string {
    return this.world.zone
  }

  /** The columns of the terminal; undefined without one: nothing is cut then. */
  get width(): number | undefined {
    const { isTTY, columns } = this.world.stdout
    return isTTY === true ? Math.max(40, columns ?? 80) : undefined
  }

  /** Closes something when the command has ended. */
  atEnd(close: () => Promise<void>): void {
    this.#ends.push(close)
  }

  async end(): Promise<void> {
    // The command has reported its outcome already.
    for (const close of this.#ends.splice(0)) await close().catch(() => undefined)
  }

  /** Advice, with the commands in it for the node that this one is for: each `carillon ls` becomes `carillon ls --data DIR`. */
  aimed(advice: string): string {
    const flagsOf = (flags: readonly Flag[]): string =>
      flags
        .flatMap(flag =>
          [this.flags.given.get(flag) ?? []].flat().map(value => ` ${flag} ${shellWord(String(value))}`),
        )
        .join('')
    return advice.replace(/`(carillon (?!help )(\w+)(?![^`]*--(?:help|data))[^`]*)`/g, (_, command, name) => {
      // What starts a node takes an address for something else.
      return `\`${command}${flagsOf(name === 'up' ? ['--data'] : NODE_FLAGS)}\``
    })
  }

  /** Prints one or more lines on stdout, and waits while its reader is slow. */
  async say(text: string): Promise<void> {
    const { stdout } = this.world
    if (stdout.write(`${text}\n`) || stdout.once === undefined) return
    await new Promise<void>(resolve => stdout.once?.('drain', resolve))
  }

  /** For people: prints nothing with --json. */
  async tell(text: string): Promise<void> {
    if (!this.json) await this.say(text)
  }

  /** A value for programs, as JSON on one line. */
  async data(value: unknown): Promise<void> {
    await this.say(JSON.stringify(value))
  }

  /** A line on stderr. */
  warn(text: string): void {
    this.world.stderr.write(`${printable(redact(text))}\n`)
  }

  paint(style: Style, text: string): string {
    return this.#outColour ? styleText(style, text, { validateStream: false }) : text
  }

  /** Reports the error that ended the command, in one line, and returns the exit code. */
  fail(error: unknown): number {
    const { code, message, exit } = faultOf(error)
    const { stderr, env } = this.world
    if (this.json) stderr.write(`${JSON.stringify({ error: { code, message } })}\n`)
    else {
      const name = this.#errColour ? styleText('red', 'carillon:', { validateStream: false }) : 'carillon:'
      stderr.write(`${name} ${message}\n`)
    }
    if (env.CARILLON_DEBUG === '1' && error instanceof Error) stderr.write(`${redact(error.stack ?? '')}\n`)
    return exit
  }

  /**
   * The text of a file, or of stdin for `-`, without a byte order mark. `what` names it in errors: 'the crontab'. Text that
   * is neither UTF-8 nor UTF-16 is refused: a replaced letter would make another path, or another name.
   */
  async read(path: string, what: string, decode = textOfFile): Promise<string> {
    if (path === '-') return decode(await this.readInput(what), `${what} on stdin`)
    const bytes = await readFile(path).catch(error => Promise.reject(unreadable(error, path, what)))
    return decode(bytes, `${what} ${path}`)
  }

  /** A person can answer questions: no stream is redirected, and neither `--json` nor the variable CI is set. */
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

  /** All of stdin. */
  async readInput(what: string): Promise<Buffer> {
    const chunks: Buffer[] = []
    let bytes = 0
    for await (const chunk of this.world.stdin) {
      const buffer = Buffer.from(chunk as Uint8Array)
      bytes += buffer.length
      if (bytes > STDIN_BYTES_MAX)
        throw wrongUse(
          `Cannot read ${what} from stdin: it exceeds ${STDIN_BYTES_MAX} bytes. Pass a file instead.`,
        )
      chunks.push(buffer)
    }
    return Buffer.concat(chunks)
  }
}

/** The error for a file that can't be read, with advice. */
export function unreadable(error: unknown, path: string, what: string): CliError {
  const { code, message } = error as NodeJS.ErrnoException
  const looksLikeSecret = /^[\w+,-]{24,}$|^[\w+/,=]{24,}=$/.test(path)
  if (code === 'ENOENT' && /key|token/.test(what) && looksLikeSecret)
    return wrongUse(
      `Cannot find ${what}. You seem to have passed the secret itself instead of a file path. Pass the path of a file that contains the secret.`,
    )
  const named = `${what} ${path}`
  if (code === 'ENOENT') return wrongUse(`Cannot find ${named}. Check the path.`)
  if (code === 'EISDIR') return wrongUse(`Cannot read ${named}: it is a directory. Pass a file.`)
  if (code === 'EACCES' || code === 'EPERM')
    return wrongUse(`No permission to read ${named}. Make the file readable by the current user.`)
  return wrongUse(`Cannot read ${named}: ${message}`)
}

interface Fault {
  readonly code: string
  readonly message: string
  readonly exit: number
}

/** Any error as one line and an exit code, without a stack trace. */
export function faultOf(error: unknown): Fault {
  if (error instanceof CliError)
    return { code: error.code, message: oneLine(error.message), exit: error.exit }
  if (isCarillonError(error)) {
    const code: string = error.code
    const exit = code === 'INVALID' ? EXIT.usage : UNREACHABLE.has(code) ? EXIT.unreachable : EXIT.failed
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

export function shellWord(text: string): string {
  return /^[\w@%+=:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`
}

/** Colour is for terminals; NO_COLOR turns it off, FORCE_COLOR turns it on elsewhere. */
export function hasColour(output: Output, env: World['env']): boolean {
  if ((env.NO_COLOR ?? '') !== '') return false
  if (env.FORCE_COLOR !== undefined) return env.FORCE_COLOR !== '0' && env.FORCE_COLOR !== 'false'
  return output.isTTY === true && env.TERM !== 'dumb'
}

/**
 * A long list as one JSON array with an item on each line: readers can parse it whole or line by line, and nothing is
 * held in memory.
 */
export async function sayJsonArray(
  context: CommandContext,
  items: AsyncIterable<object> | Iterable<object>,
): Promise<void> {
  let before = ''
  for await (const item of items) {
    await context.say(before === '' ? '[' : `${before},`)
    before = JSON.stringify(item)
  }
  await context.say(before === '' ? '[]' : `${before}\n]`)
}
