/**
 * Creates, validates, locks and opens a node's data directory, which contains:
 *
 *     FORMAT   {"format":1,"product":"carillon"}. Written first and atomically. Also the directory's lock file.
 *     OWNER    {"pid":…,"host":…,"startedAt":…}. Identifies the current process, for diagnostics and for weak-lock.ts.
 *     TOKEN, HTTP, METRICS_TOKEN      HTTP API and metrics files (see adapters/system/api-files.ts)
 *     NODE_KEY, MESH_SECRET, TOKENS   mesh credentials (see network/credentials.ts)
 *     db/      the LevelStore, which has its own lock
 *
 * The operating system releases both locks when the process exits, so they are never stale. FORMAT is locked first,
 * because opening LevelDB twice in one process would release LevelDB's lock (see file-lock.ts).
 *
 * FORMAT says 3 once the journal has had a commit in a value log (value-log.ts).
 *
 * A directory that contains unrelated files is rejected and left unchanged.
 */

import { access, open, readdir, readFile, rm } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join, resolve } from 'node:path'
import { keysWithPrefix } from '../../engine/store/keys.ts'
import { CarillonError, isCarillonError } from '../../errors.ts'
import { tryAgain } from '../../lib/time/try-again.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Store } from '../../ports/store.ts'
import { storeError, writeAtomically, writeIfAbsent } from '../system/atomic-files.ts'
import { isIncidentalFile } from '../system/incidental-files.ts'
import { makeDirectory } from '../system/make-directory.ts'
import { syncFileData } from '../system/sync-file.ts'
import { type AcquiredLock, isOpenInThisProcess, lockFile } from './file-lock.ts'
import { LevelStore } from './level-store.ts'
import { slotPath } from './slots.ts'
import { isStillHeld, startHeartbeat, type WeakLock, weakLockOf } from './weak-lock.ts'

interface DataDirOptions {
  readonly clock: Clock
  /** How long to wait for the lock, so that a restart can outlast a slow shutdown. Defaults to 5000. */
  readonly waitMs?: number
  /** If true, a missing or truncated journal file is not an error. */
  readonly repair?: boolean | undefined
  /** The size of LevelDB's write buffer, and of its block cache. */
  readonly bufferBytes?: number | undefined
}

interface DataDir {
  /** The real path: absolute, without symlinks. */
  readonly path: string
  readonly store: Store
  /** Closes the store and releases the directory. Safe to call twice. */
  close(): Promise<void>
}

const format = 1
const FORMAT_WITH_VALUE_LOG = 3
/** Journal commits of this size or more go to the value log. For smaller commits, its extra sync outweighs the gain. */
const LARGE_COMMIT_BYTES = 256 * 1024
const product = 'carillon'
const LOCK_RETRY_MS = 100
const DEFAULT_LOCK_WAIT_MS = 5000

/**
 * Opens the data directory, creating it if necessary. Rejects with `STORE_LOCKED` if another node is using it, with
 * `STORE_FORMAT` if its contents or version are unknown, and with `INVALID` if the path is not a directory.
 */
export async function openDataDir(givenPath: string, options: DataDirOptions): Promise<DataDir> {
  const path = await makeDirectory(resolve(givenPath))
  await checkFormat(path)
  const { store, lock } = await openStore(path, options)
  const ownerPath = join(path, 'OWNER')
  const weakLock = weakLockOf(lock)
  try {
    const owner = {
      pid: process.pid,
      host: hostname(),
      startedAt: new Date(options.clock.now()).toISOString(),
      weakLock,
    }
    await writeAtomically(path, 'OWNER', `${JSON.stringify(owner)}\n`)
  } catch (error) {
    await store.close().finally(() => lock.release())
    throw storeError(error, `Cannot write ${ownerPath}`)
  }
  const stopHeartbeat = weakLock && startHeartbeat(ownerPath)
  const deleteOwner = (): Promise<void> => rm(ownerPath, { force: true }).catch(() => {})
  let closed: Promise<void> | undefined
  const close = async (): Promise<void> => {
    // Delete OWNER before releasing the lock, because the next process writes its own file.
    if (weakLock === undefined) await deleteOwner()
    try {
      await store.close()
    } finally {
      // OWNER is part of a weak lock, so it must outlast the store.
      if (weakLock !== undefined) await deleteOwner()
      stopHeartbeat?.()
      lock.release()
    }
  }
  return {
    path,
    store,
    close() {
      closed ??= close()
      return closed
    },
  }
}

async function checkFormat(path: string): Promise<void> {
  const formatPath = join(path, 'FORMAT')
  // List the directory before reading FORMAT. Another process that initializes the directory at the same time writes
  // FORMAT first, so in this order its files cannot be mistaken for unrelated files.
  const names = await readdir(path).catch((error: unknown) => {
    throw storeError(error, `Cannot read ${path}`)
  })
  const text = await readFormat(formatPath)
  if (text !== undefined) return assertKnownFormat(text, formatPath)
  // Ignore temporary files from an interrupted start, and a file that keeps the data out of Git.
  const foreign = names.filter(
    name => !/^FORMAT$|^FORMAT\..*\.tmp$|^\.gitignore$/.test(name) && !isIncidentalFile(name),
  )
  if (foreign.length > 0) {
    const message = `${path} is not a Carillon data directory: it has no FORMAT file and is not empty (it contains ${foreign.slice(0, 3).join(', ')}${foreign.length > 3 ? ', …' : ''}). Use an empty or new directory.`
    throw new CarillonError('STORE_FORMAT', message)
  }
  try {
    await writeIfAbsent(path, 'FORMAT', `${JSON.stringify({ format, product })}\n`)
  } catch (error) {
    throw storeError(error, `Cannot write ${formatPath}`)
  }
}

async function readFormat(formatPath: string): Promise<string | undefined> {
  try {
    return await readFile(formatPath, 'utf8')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined
    throw storeError(error, `Cannot read ${formatPath}`)
  }
}

function assertKnownFormat(text: string, formatPath: string): void {
  let found: unknown
  try {
    found = JSON.parse(text)
  } catch {
    found = undefined
  }
  const record = typeof found === 'object' && found !== null ? (found as Record<string, unknown>) : {}
  if (record.product === product && (record.format === format || record.format === FORMAT_WITH_VALUE_LOG))
    return
  const excerpt = text.length > 80 ? `${text.slice(0, 80)}…` : text
  const message =
    record.product === product
      ? `specifies data format ${JSON.stringify(record.format)}, but this Carillon version supports formats ${format} and ${FORMAT_WITH_VALUE_LOG}. Use the version that wrote the data`
      : `contains ${JSON.stringify(excerpt)} instead of ${JSON.stringify({ format, product })}. It is corrupt or belongs to another program. Restore the file`
  throw new CarillonError('STORE_FORMAT', `The file ${formatPath} ${message}, or use another data directory.`)
}

/** Overwrites the format's single digit, which is atomic. Replacing the file would detach the lock from its path. */
async function setFormat(path: string, digit: number): Promise<void> {
  const file = await open(join(path, 'FORMAT'), 'r+')
  try {
    const text = await file.readFile('latin1')
    const position = text.search(/(?<="format"\s*:\s*)\d/)
    // The digit is written even if it is there already, because an earlier process may have crashed before its sync.
    await file.write(Buffer.from(String(digit)), 0, 1, position)
    await syncFileData(file)
  } finally {
    await file.close()
  }
}

interface LockedStore {
  readonly store: LevelStore
  readonly lock: AcquiredLock
}

async function openStore(path: string, options: DataDirOptions): Promise<LockedStore> {
  const { clock, waitMs = DEFAULT_LOCK_WAIT_MS } = options
  try {
    return await tryAgain(clock, () => openLocked(path, options), {
      pauseMs: LOCK_RETRY_MS,
      forMs: waitMs,
      isTransient: isLocked,
    })
  } catch (error) {
    throw isLocked(error) ? await lockedError(path, error) : error
  }
}

function isLocked(error: unknown): error is CarillonError {
  return isCarillonError(error, 'STORE_LOCKED')
}

async function openLocked(
  path: string,
  { clock, repair, bufferBytes }: DataDirOptions,
): Promise<LockedStore> {
  const lock = lockFormatFile(path)
  try {
    const database = join(path, 'db')
    // This process may already have the database open, on a platform that cannot lock FORMAT.
    if (isOpenInThisProcess(join(database, 'LOCK'))) {
      throw new CarillonError('STORE_LOCKED', `This process has already opened the database in ${database}.`)
    }
    if (await isStillHeld(clock, join(path, 'OWNER'), (await readOwner(path)).weakLock, lock))
      throw new CarillonError('STORE_LOCKED', `Another process is using the database in ${database}.`)
    const store = new LevelStore(database, {
      bufferBytes,
      valueLog: {
        keys: keysWithPrefix('j'),
        valueBytesMin: LARGE_COMMIT_BYTES,
        repair,
        markInUse: () => setFormat(path, FORMAT_WITH_VALUE_LOG),
      },
    })
    await store.open()
    return { store, lock }
  } catch (error) {
    lock.release()
    throw error
  }
}

function lockFormatFile(path: string): AcquiredLock {
  const formatPath = join(path, 'FORMAT')
  let lock: AcquiredLock | undefined
  try {
    lock = lockFile(formatPath)
  } catch (error) {
    throw storeError(error, `Cannot lock ${formatPath}`)
  }
  if (lock === undefined) throw new CarillonError('STORE_LOCKED', `${formatPath} is locked`)
  return lock
}

async function lockedError(path: string, cause: unknown): Promise<CarillonError> {
  const { pid, host, startedAt } = await readOwner(path)
  const who =
    pid === process.pid && host === hostname() ? 'this process itself' : `process ${pid} on host ${host}`
  const since = `since ${startedAt}`
  const message = `The data directory ${path} is in use by ${pid === undefined ? 'another process' : `${who}, ${since}`}. Each node needs its own directory. Stop the other node, or use another directory.`
  return new CarillonError('STORE_LOCKED', message, { cause })
}

async function readOwner(
  path: string,
): Promise<{ pid?: unknown; host?: unknown; startedAt?: unknown; weakLock?: WeakLock }> {
  try {
    const owner: unknown = JSON.parse(await readFile(join(path, 'OWNER'), 'utf8'))
    return typeof owner === 'object' && owner !== null ? owner : {}
  } catch {
    // The lock holder has not written the file yet, or has just removed it.
    return {}
  }
}

// --- Slots: each slot is a complete data directory inside a shared parent (see slots.ts).

interface OpenSlot extends DataDir {
  readonly slot: number
}

/**
 * Opens the lowest free slot out of `count`. Rejects with `STORE_LOCKED` if none becomes free in time, with
 * `STORE_FORMAT` if the parent is itself a data directory, or with any error of openDataDir.
 */
export async function openSlot(givenPath: string, count: number, options: DataDirOptions): Promise<OpenSlot> {
  const path = resolve(givenPath)
  await assertNotDataDir(path)
  const { clock, waitMs = DEFAULT_LOCK_WAIT_MS } = options
  const openLowest = async (): Promise<OpenSlot> => {
    for (let slot = 1; ; slot++) {
      try {
        return { slot, ...(await openDataDir(slotPath(path, slot), { ...options, waitMs: 0 })) }
      } catch (error) {
        if (!isLocked(error)) throw error
        if (slot >= count) throw allSlotsTakenError(path, count, error)
      }
    }
  }
  return tryAgain(clock, openLowest, { pauseMs: LOCK_RETRY_MS, forMs: waitMs, isTransient: isLocked })
}

/** Rejects a directory that was used without slots, because its tasks would never run again. */
async function assertNotDataDir(path: string): Promise<void> {
  const isNode = await access(join(path, 'FORMAT')).then(
    () => true,
    () => false,
  )
  if (!isNode) return
  const message = `${path} belongs to a node that was started without \`slots\`. Stop that node and move the contents to ${slotPath(path, 1)}, or use another directory.`
  throw new CarillonError('STORE_FORMAT', message)
}

function allSlotsTakenError(path: string, count: number, cause: unknown): CarillonError {
  const message = `All ${count} slots of the data directory ${path} are taken. Each node needs one slot. Set a higher \`slots\` value on all nodes, or stop a node.`
  return new CarillonError('STORE_LOCKED', message, { cause })
}
