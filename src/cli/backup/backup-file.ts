/**
 * The file of a backup: a JSON object on each line. The first says what the file is, the last has the SHA-256 of all bytes before it.
 *
 * The rule: a backup that was cut short never passes for a whole one. It is written under another name, and renamed once it is synced, so it
 * replaces no earlier one either. Whatever else cuts or changes it, as a pipe or a copy may, is found by the last line.
 */

import { createHash, randomBytes } from 'node:crypto'
import { type FileHandle, open, realpath, rename, rm, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { syncDirectory } from '../../adapters/system/atomic-files.ts'
import type { ExportedTask } from '../../model/task/options/export.ts'
import type { TaskState } from '../../model/task/states.ts'
import type { Inbox } from '../../model/wire/backup.ts'
import type { CopiedRuns } from '../../model/wire/history.ts'
import { CliError, EXIT, wrongUse } from '../arguments.ts'
import type { CalendarLine } from '../commands/schedule.ts'
import { type CommandContext, unreadable } from '../context.ts'

/** A task as `carillon export` prints it, and what a restore has to know of it without reading its record. */
export interface TaskLine {
  readonly task: ExportedTask & { readonly id: string }
  readonly state: TaskState
  /** The task restarts a failed child, which must be restored first. */
  readonly isRestart?: true | undefined
  /** Of a task that runs once: the instant of its run. */
  readonly instant?: number | undefined
  /** What starts by itself, and from when on. `until`: later its misfire policy passes it over. */
  readonly starts: ReadonlyArray<{
    readonly why: 'running' | 'due' | 'retry' | 'wakes' | 'instant'
    readonly at: number
    readonly until?: number | undefined
  }>
}

export type BackupLine =
  | CalendarLine
  /** A large result of a step of the task `of`. */
  | { readonly piece: ExportedTask; readonly of: string }
  | TaskLine
  /** Pending messages for the task `of`. These lines follow all tasks. Earlier versions ignore them. */
  | { readonly inbox: Inbox; readonly of: string }
  | { readonly history: CopiedRuns }

/** Of the last line. */
export interface BackupSummary {
  /** Before the first task was read, by the clock of the node. Missing from early backups. */
  readonly began?: number
  /** When the last task had been read, epoch ms. */
  readonly at: number
  readonly tasks: number
  readonly calendars: number
  readonly runs: number
  /** Tasks that wait for a child task which the backup lacks. Only earlier versions list any, and they require the field. */
  readonly torn: readonly string[]
  /** Handlers whose follow-up chains may be missing or doubled. Only earlier versions list any. */
  readonly chains?: readonly string[]
  /** False: a node was too old to take a snapshot. Missing from backups of earlier versions. */
  readonly isConsistent?: boolean
  /** Handlers of follow-ups that were sent but not acknowledged, and so may be in the backup although they have run. */
  readonly inDoubt?: readonly string[]
  /** The nodes that were up may not have known all that was acknowledged. */
  readonly isUnsure?: boolean
  /** The names of what is not in a backup. */
  readonly alerts: readonly string[]
  readonly keys: readonly string[]
}

export interface Backup {
  readonly summary: BackupSummary
  /** From the first on, each time it is called. */
  lines(): AsyncIterable<BackupLine>
}

const FORMAT = 1
const HEAD = '{"carillon":"backup","format":'
const END = '{"end":'
const LINE_END = 10
const CHUNK_BYTES = 1024 * 1024

/** `fill` gives each line to `add`. If it rejects, the file is as it was. */
export async function writeBackup(
  context: CommandContext,
  path: string,
  fill: (add: (line: BackupLine) => Promise<void>) => Promise<BackupSummary>,
): Promise<BackupSummary> {
  const write = async (say: (text: string) => Promise<void>): Promise<BackupSummary> => {
    const hash = createHash('sha256')
    const add = (text: string): Promise<void> => {
      hash.update(`${text}\n`)
      return say(text)
    }
    await add(`${HEAD}${FORMAT}}`)
    const summary = await fill(line => add(JSON.stringify(line)))
    const end = JSON.stringify(summary)
    await say(`${END}${end},"sha256":"${hash.update(end).digest('hex')}"}`)
    return summary
  }
  return path === '-' ? write(text => context.say(text)) : intoFile(path, write)
}

async function intoFile<T>(
  given: string,
  write: (say: (text: string) => Promise<void>) => Promise<T>,
): Promise<T> {
  const failed = (error: Error): never => {
    throw new CliError(EXIT.failed, 'STORE_FAILED', `Cannot write the backup ${given}: ${error.message}`)
  }
  const path = await realpath(given).catch(() => given)
  if ((await stat(path).catch(() => undefined))?.isFile() === false)
    throw wrongUse(`${given} is not a regular file. Pass a file path, or - for stdout.`)
  const partial = `${path}.${randomBytes(4).toString('hex')}.partial`
  const file = await open(partial, 'wx', 0o600).catch(failed)
  try {
    let held = ''
    const flush = async (): Promise<void> => {
      await file.writeFile(held).catch(failed)
      held = ''
    }
    const result = await write(async text => {
      held += `${text}\n`
      if (held.length >= CHUNK_BYTES) await flush()
    })
    await flush()
    await file.sync().catch(failed)
    await file.close().catch(failed)
    await rename(partial, path).catch(failed)
    await syncDirectory(dirname(path)).catch(failed)
    return result
  } catch (error) {
    await file.close().catch(() => undefined)
    await rm(partial, { force: true }).catch(() => undefined)
    throw error
  }
}

/** Reads all of it, and rejects unless it is whole. The file stays open, so a newer backup under its name changes nothing. */
export async function openBackup(context: CommandContext, path: string): Promise<Backup> {
  const chunks = await sourceOf(context, path)
  const name = path === '-' ? 'The backup on stdin' : `The backup ${path}`
  const hash = createHash('sha256')
  let last: Buffer | undefined
  for await (const line of linesOf(chunks())) {
    if (last === undefined) checkHead(line, path)
    else hash.update(last)
    last = line
  }
  const [, end, sum] = /^\{"end":(.*),"sha256":"([0-9a-f]{64})"\}\n$/s.exec(last?.toString() ?? '') ?? []
  if (end === undefined) throw broken(`${name} is damaged: ${faultOfEnd(last?.toString() ?? '')}`)
  if (hash.update(end).digest('hex') !== sum) throw broken(`${name} does not match its checksum`)
  return {
    summary: JSON.parse(end) as BackupSummary,
    async *lines() {
      for await (const line of linesOf(chunks())) {
        const text = line.toString()
        if (text.startsWith(END)) return
        if (!text.startsWith(HEAD)) yield JSON.parse(text) as BackupLine
      }
      throw new CliError(
        EXIT.failed,
        'STORE_CORRUPT',
        `${name} changed while it was being read. Repeat the restore with a file that is not being modified.`,
      )
    },
  }
}

function checkHead(line: Buffer, path: string): void {
  const text = line.toString('latin1', 0, 100)
  if (!text.startsWith(HEAD) && !HEAD.startsWith(text))
    throw wrongUse(
      `${path} is not a Carillon backup. If the file is compressed, decompress it first. To load an export, use \`carillon schedule --file\`.`,
    )
  const format = Number.parseInt(text.slice(HEAD.length), 10)
  if (format > FORMAT)
    throw new CliError(
      EXIT.failed,
      'STORE_FORMAT',
      `The backup has format ${format}, but this version of Carillon reads only formats up to ${FORMAT}. Restore it with the version that wrote it.`,
    )
}

function faultOfEnd(last: string): string {
  if (last.endsWith('\r\n'))
    return 'its line endings were converted to CRLF (convert them back with `tr -d "\\r"`)'
  return last === '\n' ? 'an empty line was appended to the file' : 'the file is truncated'
}

function broken(why: string): CliError {
  return new CliError(EXIT.failed, 'STORE_CORRUPT', `${why}. Nothing was restored.`)
}

type Chunks = AsyncIterable<Buffer> | Iterable<Buffer>

async function sourceOf(context: CommandContext, path: string): Promise<() => Chunks> {
  if (path === '-') {
    const bytes = await context.readInput('the backup')
    return () => [bytes]
  }
  const failed = (error: unknown): never => {
    throw unreadable(error, path, 'the backup')
  }
  if (!(await stat(path).catch(failed)).isFile())
    throw wrongUse(`${path} is not a regular file. Pass a file path, or - for stdin.`)
  const file = await open(path, 'r').catch(failed)
  context.atEnd(() => file.close())
  return () => chunksOf(file, failed)
}

async function* chunksOf(file: FileHandle, failed: (error: unknown) => never): AsyncGenerator<Buffer> {
  for (let position = 0; ; ) {
    const { buffer, bytesRead } = await file.read(Buffer.allocUnsafe(CHUNK_BYTES), { position }).catch(failed)
    if (bytesRead === 0) return
    position += bytesRead
    yield buffer.subarray(0, bytesRead)
  }
}

/** With their ends. Node's readline would also end a line at U+2028, which JSON leaves as it is. */
async function* linesOf(chunks: Chunks): AsyncGenerator<Buffer> {
  let parts: Buffer[] = []
  for await (const chunk of chunks) {
    let from = 0
    for (let end = chunk.indexOf(LINE_END); end >= 0; end = chunk.indexOf(LINE_END, from)) {
      yield Buffer.concat([...parts, chunk.subarray(from, end + 1)])
      parts = []
      from = end + 1
    }
    if (from < chunk.length) parts.push(chunk.subarray(from))
  }
  if (parts.length > 0) yield Buffer.concat(parts)
}
