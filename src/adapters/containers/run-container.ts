/**
 * Runs one container and removes it when it exits or is aborted. If this process is killed first, a guard shell removes
 * the container (see shell/exit-guard.ts).
 */

import { type ChildProcess, execFile, spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { StringDecoder } from 'node:string_decoder'
import { startExitGuard } from '../shell/exit-guard.ts'
import { shellWithoutInheritedFiles } from '../shell/inherited-files.ts'
import { setTimer } from '../system/native-time.ts'
import { buildContainerCommands, type ContainerSpec } from './runtime.ts'

interface ContainerRun {
  /** Variables for this run, added to the handler's environment. */
  readonly env: Readonly<Record<string, string>>
  readonly stdin: string
  /** The container is killed if its output exceeds this size. */
  readonly outputMaxBytes: number
  /** Time between SIGTERM and forced removal after `signal` aborts. */
  readonly graceMs: number
  readonly signal: AbortSignal
  /** Called with each line of the container's stderr. */
  readonly line: (text: string) => void
}

interface ContainerExit {
  /** Null if the runtime process was killed by a signal. */
  readonly exitCode: number | null
  readonly output: string
  readonly isOutputTooLong: boolean
}

/** $1 is the runtime, $2 holds its arguments for removing the container, and $3 is an optional temporary folder. */
const CLEANUP_SCRIPT = `"$1" $2
[ -z "$3" ] || rm -rf "$3"`
/** Unterminated stderr lines are truncated at this length to bound memory use. */
const STDERR_LINE_LENGTH_MAX = 8 * 1024

/** Resolves after the container has been removed. Rejects if the runtime cannot be started. */
export async function runContainer(spec: ContainerSpec, run: ContainerRun): Promise<ContainerExit> {
  const { runtime } = spec
  const name = `carillon-${randomBytes(8).toString('hex')}`
  const commands = buildContainerCommands(spec, name, run.env, join(tmpdir(), name))
  const env = { ...process.env, ...commands.env }
  const { remove, folder } = commands
  const endGuard = startExitGuard(CLEANUP_SCRIPT, [runtime, remove.join(' '), folder], env)
  const { file, args } = shellWithoutInheritedFiles('exec "$@"')
  const child = spawn(file, [...args, file, runtime, ...commands.run], { detached: true, env, stdio: 'pipe' })
  const ended = once(child, 'close')
  const call = (words: readonly string[]): Promise<boolean> =>
    new Promise(resolve => execFile(runtime, words, error => resolve(error === null)))
  let isEnding = false
  const end = async (graceMs: number): Promise<void> => {
    if (isEnding) return
    isEnding = true
    // If `terminate` fails, the container does not exist yet. Kill the runtime process before it creates the container.
    if (graceMs > 0 && (await call(commands.terminate))) {
      const killTimer = setTimer(graceMs, () => void call(remove).then(() => kill(child)))
      await ended.catch(() => undefined)
      killTimer.cancel()
    } else {
      kill(child)
      await call(remove)
    }
  }
  const abort = (): void => void end(run.graceMs)
  if (run.signal.aborted) abort()
  else run.signal.addEventListener('abort', abort, { once: true })
  const output = new BoundedOutput(run.outputMaxBytes, () => void end(0))
  child.stdout.on('data', (chunk: Buffer) => output.add(chunk))
  readLines(child, run.line)
  // Ignore EPIPE from a container that does not read its input.
  child.stdin.on('error', () => undefined)
  child.stdin.end(run.stdin)
  try {
    const [exitCode] = (await ended) as [number | null]
    if (isEnding) await call(remove)
    return { exitCode, output: output.text, isOutputTooLong: output.isTooLong }
  } finally {
    run.signal.removeEventListener('abort', abort)
    endGuard()
    if (folder !== '') rmSync(folder, { recursive: true, force: true })
  }
}

/** Kills the runtime's CLI process. */
function kill(child: ChildProcess): void {
  child.kill('SIGKILL')
}

class BoundedOutput {
  readonly #maxBytes: number
  readonly #onOverflow: () => void
  readonly #chunks: Buffer[] = []
  #bytes = 0

  constructor(max: number, tooLong: () => void) {
    this.#maxBytes = max
    this.#onOverflow = tooLong
  }

  add(chunk: Buffer): void {
    if (this.isTooLong) return
    this.#bytes += chunk.length
    if (this.isTooLong) this.#onOverflow()
    else this.#chunks.push(chunk)
  }

  get isTooLong(): boolean {
    return this.#bytes > this.#maxBytes
  }

  get text(): string {
    return Buffer.concat(this.#chunks).toString()
  }
}

function readLines({ stderr }: ChildProcess, line: (text: string) => void): void {
  const decoder = new StringDecoder()
  let rest = ''
  const take = (text: string): void => {
    const lines = (rest + text).split('\n')
    rest = lines.pop() as string
    if (rest.length > STDERR_LINE_LENGTH_MAX) lines.push(rest.slice(0, STDERR_LINE_LENGTH_MAX))
    if (rest.length > STDERR_LINE_LENGTH_MAX) rest = ''
    for (const each of lines) if (each.trim() !== '') line(each)
  }
  stderr?.on('data', (chunk: Buffer) => take(decoder.write(chunk)))
  stderr?.on('end', () => take(`${decoder.end()}\n`))
}
