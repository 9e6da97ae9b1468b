/**
 * Guards a data directory whose holder has no native file lock (file-lock.ts). Such a holder loses LevelDB's lock if its
 * process reads `db/LOCK`, and the `flock` command excludes only the processes that use the command too. The holder
 * therefore describes itself in OWNER, and keeps touching that file as a heartbeat.
 *
 * Invariant: only an open descriptor or a new heartbeat counts as a holder. A file that a killed process has left behind
 * can delay a start by SILENCE_MS, but never prevents it.
 */

import { fstatSync, statSync, utimesSync } from 'node:fs'
import { waitUntil } from '../../lib/time/try-again.ts'
import type { Clock } from '../../ports/clock.ts'
import { setRepeatingTimer, wallNow } from '../system/native-time.ts'
import { hasProcessExited, processStart, type SlotHolder, thisProcess } from '../system/process-identity.ts'
import { type AcquiredLock, tryStat } from './file-lock.ts'

/** A field of OWNER. `fd` is the holder's descriptor of the locked file. */
export interface WeakLock extends Pick<AcquiredLock, 'method' | 'fd'> {
  readonly holder: SlotHolder
}

const HEARTBEAT_MS = 500
/** How long a holder whose process is not visible gets to send a heartbeat. */
const SILENCE_MS = 3000
const POLL_MS = 50

export function weakLockOf({ method, fd }: AcquiredLock): WeakLock | undefined {
  return method === 'native' ? undefined : { method, fd, holder: thisProcess() }
}

/** Returns a function that stops the heartbeat. */
export function startHeartbeat(ownerPath: string): () => void {
  const timer = setRepeatingTimer(HEARTBEAT_MS, () => {
    const seconds = wallNow() / 1000
    try {
      // An asynchronous call could wait behind a busy thread pool.
      utimesSync(ownerPath, seconds, seconds)
    } catch {
      // The store reports a failing disk.
    }
  })
  return () => timer.cancel()
}

/** Whether the process that has written `theirs` still uses the directory, although this process has acquired `ours`. */
export async function isStillHeld(
  clock: Clock,
  ownerPath: string,
  theirs: WeakLock | undefined,
  ours: AcquiredLock,
): Promise<boolean> {
  if (typeof theirs?.holder?.machine !== 'string') return false
  if ((theirs.method === 'command' && ours.method === 'command') || hasProcessExited(theirs.holder))
    return false
  if (hasSameFileOpen(theirs, ours)) return true
  const readHeartbeat = (): number | undefined => tryStat(() => statSync(ownerPath))?.mtimeMs
  const first = readHeartbeat()
  if (first === undefined) return false
  await waitUntil(clock, () => readHeartbeat() !== first, { pauseMs: POLL_MS, forMs: SILENCE_MS })
  return (readHeartbeat() ?? first) !== first
}

/** Also detects a suspended holder, but only on Linux and within one container. */
function hasSameFileOpen({ holder: { pid, start }, fd }: WeakLock, ours: AcquiredLock): boolean {
  const theirFile = pid === process.pid ? undefined : tryStat(() => statSync(`/proc/${pid}/fd/${fd}`))
  if (theirFile === undefined || start === undefined || processStart(pid) !== start) return false
  const { dev, ino } = fstatSync(ours.fd)
  return theirFile.dev === dev && theirFile.ino === ino
}
