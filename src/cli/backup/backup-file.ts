/**
 * Reads and writes backup files. Each line is a JSON object. The first line identifies the format, and the last line
 * holds a summary and a SHA-256 checksum.
 *
 * Invariant: a truncated backup is never mistaken for a complete one. The file is written under a temporary name and
 * renamed after fsync, so a failed backup cannot replace an earlier one. The checksum detects later damage, for example
 * by a pipe or a copy.
 *
 * Format 2 is encrypted. Its first line holds the sealed key, and each later object is a string of ciphertext. The
 * position of a line is authenticated, so lines cannot be removed or reordered.
 */

import { createHash, randomBytes } from 'node:crypto'
import { type FileHandle, open, realpath, rm, stat } from 'node:fs/promises'
import { dirname } from 'node:path'
import { unsealBackupKey } from '../../adapters/stores/backup-key.ts'
import { Cipher } from '../../adapters/stores/cipher.ts'
import { renameFile, syncDirectory } from '../../adapters/system/atomic-files.ts'
import { syncFile } from '../../adapters/system/sync-file.ts'
import { parseKeys } from '../../api/options/environment.ts'
import { encryptionKeys } from '../../api/options/node-options.ts'
import type { ExportedTask } from '../../model/task/options/export.ts'
import type { CalendarOptions } from '../../model/task/schedule/calendars/options.ts'
import type { TaskState } from '../../model/task/states.ts'
import type { PendingNotices } from '../../model/wire/backup.ts'
import type { CopiedRuns } from '../../model/wire/history.ts'
import type { BackupKey } from '../../ports/store.ts'
import { CliError, EXIT, usageError } from '../arguments.ts'
import { type CommandContext, unreadableFileError } from '../context.ts'
import { readKeyFile } from '../key-file.ts'
import type { BackupControls } from './controls.ts'

/**
 * A backup line that holds one task in the format of `carillon export`. The other fields let `carillon restore` list
 * what would run without decoding the task's binary record.
 */
export interface TaskLine {
  readonly task: ExportedTask & { readonly id: string }
  readonly state: TaskState
  /**
   * True for an internal task that restarts a workflow's failed child task. The child must be restored before this
   * task.
   */
  readonly isRestart?: true | undefined
  /** The scheduled time of a one-shot task. */
  readonly instant?: number | undefined
  /**
   * The runs that would start automatically after a restore, each from time `at`. After `until`, the misfire policy
   * skips the run.
   */
  readonly starts: ReadonlyArray<{
    readonly why: 'running' | 'due' | 'retry' | 'wakes' | 'instant'
    readonly at: number
    readonly until?: number | undefined
  }>
}

/** A calendar definition in an export or backup. */
export interface CalendarLine extends CalendarOptions {
  readonly calendar: string
}

export type BackupLine =
  | CalendarLine
  /** A chunk of a large step result that belongs to the task `of`. */
  | { readonly piece: ExportedTask; readonly of: string }
  | TaskLine
  /** Pending messages for the task `of`. These lines follow all tasks. Earlier versions ignore them. */
  | { readonly inbox: PendingNotices; readonly of: string }
  | { readonly history: CopiedRuns }

/** The content of a backup's last line. */
export interface BackupSummary {
  /** The node's time before the first task was read. Missing from backups of earlier versions. */
  readonly began?: number
  /** The time at which the last task was read, in epoch milliseconds. */
  readonly at: number
  readonly tasks: number
  readonly calendars: number
  readonly runs: number
  /**
   * The IDs of tasks that wait for a child task that is missing from the backup. This version always writes an empty
   * list, because earlier versions require the field.
   */
  readonly torn: readonly string[]
  /**
   * The handlers whose follow-up tasks (created by `run.schedule()`) may be missing or duplicated in the backup. This
   * version always writes an empty list.
   */
  readonly chains?: readonly string[]
  /** False if a node's version did not support snapshots. Missing from backups of earlier versions. */
  readonly isConsistent?: boolean
  /**
   * The handlers of follow-up tasks (created by `run.schedule()`) that were in transit to another node during the
   * backup. The backup contains these tasks, but they may already have run.
   */
  readonly inDoubt?: readonly string[]
  /** True if the reachable nodes may have been missing acknowledged writes. */
  readonly isUnsure?: boolean
  /**
   * The names of the alerts and access keys. A backup omits their definitions, so a restore warns about missing ones.
   */
  readonly alerts: readonly string[]
  readonly keys: readonly string[]
  /** The queue pauses and limit changes. Missing from backups of earlier versions. */
  readonly controls?: BackupControls
}

export interface Backup {
  readonly summary: BackupSummary
  /** Each call reads the backup again from the first line. */
  lines(): AsyncIterable<BackupLine>
}

const PLAIN_FORMAT = 1
const ENCRYPTED_FORMAT = 2
const HEADER_PREFIX = '{"carillon":"backup","format":'
const TRAILER_PREFIX = '{"end":'
const NEWLINE_BYTE = 10
const CHUNK_BYTES = 1024 * 1024

/** Writes the lines that `fill` passes to `add`. If `fill` rejects, an existing file stays unchanged. */
export async function writeBackup(
  context: CommandContext,
  path: string,
  fill: (add: (line: BackupLine) => Promise<void>) => Promise<BackupSummary>,
  key?: BackupKey,
): Promise<BackupSummary> {
  const write = async (writeLine: (text: string) => Promise<void>): Promise<BackupSummary> => {
    const hash = createHash('sha256')
    const add = (text: string): Promise<void> => {
      hash.update(`${text}\n`)
      return writeLine(text)
    }
    const cipher = key && new Cipher(key.secret)
    let count = 0
    await add(
      `${HEADER_PREFIX}${key ? `${ENCRYPTED_FORMAT},"key":${JSON.stringify(key.sealed)}` : PLAIN_FORMAT}}`,
    )
    const summary = await fill(line => add(encodeLine(line, `${count++}`, cipher)))
    const end = encodeLine(summary, `end ${count}`, cipher)
    await writeLine(`${TRAILER_PREFIX}${end},"sha256":"${hash.update(end).digest('hex')}"}`)
    return summary
  }
  return path === '-' ? write(text => context.printVerbatim(text)) : writeAtomically(path, write)
}

function encodeLine(value: object, position: string, cipher: Cipher | undefined): string {
  const text = JSON.stringify(value)
  if (cipher === undefined) return text
  return `"${Buffer.from(cipher.encrypt(Buffer.from(position), Buffer.from(text))).toString('base64')}"`
}

function decodeLine(text: string, position: string, cipher: Cipher | undefined): unknown {
  const value: unknown = JSON.parse(text)
  if (cipher === undefined) return value
  const bytes = cipher.tryDecrypt(Buffer.from(position), Buffer.from(String(value), 'base64'))
  if (bytes === undefined) throw corruptBackupError('The encrypted backup has been altered')
  return JSON.parse(Buffer.from(bytes).toString())
}

async function writeAtomically<T>(
  given: string,
  write: (writeLine: (text: string) => Promise<void>) => Promise<T>,
): Promise<T> {
  const failed = (error: Error): never => {
    throw new CliError(EXIT.failed, 'STORE_FAILED', `Cannot write the backup ${given}: ${error.message}`)
  }
  const path = await realpath(given).catch(() => given)
  if ((await stat(path).catch(() => undefined))?.isFile() === false)
    throw usageError(`${given} is not a regular file. Pass a file path, or - for stdout.`)
  const partial = `${path}.${randomBytes(4).toString('hex')}.partial`
  const file = await open(partial, 'wx', 0o600).catch(failed)
  try {
    let buffered = ''
    const flush = async (): Promise<void> => {
      await file.writeFile(buffered).catch(failed)
      buffered = ''
    }
    const result = await write(async text => {
      buffered += `${text}\n`
      if (buffered.length >= CHUNK_BYTES) await flush()
    })
    await flush()
    await syncFile(file).catch(failed)
    await file.close().catch(failed)
    await renameFile(partial, path).catch(failed)
    await syncDirectory(dirname(path)).catch(failed)
    return result
  } catch (error) {
    await file.close().catch(() => undefined)
    await rm(partial, { force: true }).catch(() => undefined)
    throw error
  }
}

/**
 * Opens a backup and verifies its checksum. The file stays open, so replacing it at the same path does not affect the
 * restore.
 */
export async function openBackup(context: CommandContext, path: string): Promise<Backup> {
  const chunks = await openSource(context, path)
  const name = path === '-' ? 'The backup on stdin' : `The backup ${path}`
  const hash = createHash('sha256')
  let last: Buffer | undefined
  let header = ''
  // The header and the trailer do not count.
  let count = -2
  for await (const line of splitLines(chunks())) {
    if (last === undefined) {
      checkHeader(line, path)
      header = line.toString()
    } else hash.update(last)
    last = line
    count++
  }
  const [, end, sum] = /^\{"end":(.*),"sha256":"([0-9a-f]{64})"\}\n$/s.exec(last?.toString() ?? '') ?? []
  if (end === undefined)
    throw corruptBackupError(`${name} is damaged: ${describeBadEnding(last?.toString() ?? '')}`)
  if (hash.update(end).digest('hex') !== sum) throw corruptBackupError(`${name} does not match its checksum`)
  const { key } = JSON.parse(header) as { readonly key?: string }
  const cipher = key === undefined ? undefined : new Cipher(unsealBackupKey(key, await keysOf(context)))
  return {
    summary: decodeLine(end, `end ${count}`, cipher) as BackupSummary,
    async *lines() {
      let position = 0
      for await (const line of splitLines(chunks())) {
        const text = line.toString()
        if (text.startsWith(TRAILER_PREFIX)) return
        if (!text.startsWith(HEADER_PREFIX)) yield decodeLine(text, `${position++}`, cipher) as BackupLine
      }
      throw new CliError(
        EXIT.failed,
        'STORE_CORRUPT',
        `${name} changed while it was being read. Repeat the restore with a file that is not being modified.`,
      )
    },
  }
}

async function keysOf(context: CommandContext): Promise<readonly string[]> {
  const variable = context.world.env.CARILLON_ENCRYPTION_KEYS
  const encryption =
    (await readKeyFile(context)) ??
    (variable === undefined ? undefined : parseKeys(variable, 'CARILLON_ENCRYPTION_KEYS'))
  return (encryption && encryptionKeys({ encryption })) ?? []
}

function checkHeader(line: Buffer, path: string): void {
  const text = line.toString('latin1', 0, 100)
  if (!text.startsWith(HEADER_PREFIX) && !HEADER_PREFIX.startsWith(text))
    throw usageError(
      `${path} is not a Carillon backup. If the file is compressed, decompress it first. To load an export, use \`carillon schedule --file\`.`,
    )
  const format = Number.parseInt(text.slice(HEADER_PREFIX.length), 10)
  if (format > ENCRYPTED_FORMAT)
    throw new CliError(
      EXIT.failed,
      'STORE_FORMAT',
      `The backup has format ${format}, but this version of Carillon reads only formats up to ${ENCRYPTED_FORMAT}. Restore it with the version that wrote it.`,
    )
}

function describeBadEnding(last: string): string {
  if (last.endsWith('\r\n'))
    return 'its line endings were converted to CRLF (convert them back with `tr -d "\\r"`)'
  return last === '\n' ? 'an empty line was appended to the file' : 'the file is truncated'
}

function corruptBackupError(why: string): CliError {
  return new CliError(EXIT.failed, 'STORE_CORRUPT', `${why}. Nothing was restored.`)
}

type Chunks = AsyncIterable<Buffer> | Iterable<Buffer>

async function openSource(context: CommandContext, path: string): Promise<() => Chunks> {
  if (path === '-') {
    const bytes = await context.readStdin('the backup')
    return () => [bytes]
  }
  const failed = (error: unknown): never => {
    throw unreadableFileError(error, path, 'the backup')
  }
  if (!(await stat(path).catch(failed)).isFile())
    throw usageError(`${path} is not a regular file. Pass a file path, or - for stdin.`)
  const file = await open(path, 'r').catch(failed)
  context.addCleanup(() => file.close())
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

/** Yields lines including their terminators. Node's readline would also split at U+2028, which JSON does not escape. */
async function* splitLines(chunks: Chunks): AsyncGenerator<Buffer> {
  let parts: Buffer[] = []
  for await (const chunk of chunks) {
    let from = 0
    for (let end = chunk.indexOf(NEWLINE_BYTE); end >= 0; end = chunk.indexOf(NEWLINE_BYTE, from)) {
      yield Buffer.concat([...parts, chunk.subarray(from, end + 1)])
      parts = []
      from = end + 1
    }
    if (from < chunk.length) parts.push(chunk.subarray(from))
  }
  if (parts.length > 0) yield Buffer.concat(parts)
}
