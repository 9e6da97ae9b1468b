/**
 * Attempt notes hold the details that only a run's owner knows: where and when each attempt ran, how it ended, and its
 * log lines. Notes are not part of any change. They are written and sent to the other replicas once per second, so a
 * crash loses the last second of notes.
 */

import { CorruptBytes } from '../../../lib/bytes.ts'
import { toChecksummedJson, verifyChecksum } from '../../../lib/checksum.ts'
import type { RunLine } from '../../../model/task/views.ts'

export interface AttemptNote {
  readonly attempt: number
  /** The node that executed the attempt. If the attempt was lost together with its owner, this is the owner. */
  readonly node: string
  readonly worker: string
  /** Epoch ms, or 0 if the handler was never called or the time is unknown. */
  readonly startedAt: number
  /** Epoch ms, or 0 if the attempt has not ended. */
  readonly endedAt: number
  /** The outcome of this attempt. It is `failed` even if the run was then retried. */
  readonly end: 'completed' | 'failed' | 'timeout' | 'lost' | 'returned' | 'open'
  readonly error?: string | undefined
}

export interface RunNotes {
  readonly attempts: readonly AttemptNote[]
  readonly lines: readonly RunLine[]
  /** The number of log lines dropped because of the size limit. */
  readonly cut?: number | undefined
}

/** The in-memory notes of an unfinished run. */
export interface UnfinishedRunNotes {
  readonly attempts: AttemptNote[]
  readonly lines: RunLine[]
  chars: number
  /** The number of log lines dropped because of the size limit. */
  cut: number
}

/** Only this many of a run's newest attempts are recorded. */
export const RECORDED_ATTEMPTS_MAX = 50
/** A run's newest log lines are retained, up to this many characters. */
export const LOG_CHARS_MAX = 64 * 1024
const NOTES_BYTES_MAX = 1024 * 1024

export function encodeNotes(notes: RunNotes): Uint8Array {
  return toChecksummedJson(notes)
}

/** Decodes and validates the stored attempts and log lines of a run. Throws CorruptBytes. */
export function decodeNotes(bytes: Uint8Array): RunNotes {
  if (bytes.length > NOTES_BYTES_MAX)
    throw new CorruptBytes(`an attempt log has ${bytes.length} bytes (the limit is ${NOTES_BYTES_MAX})`)
  let value: Partial<RunNotes> | null
  try {
    value = JSON.parse(Buffer.from(verifyChecksum(bytes)).toString()) as Partial<RunNotes> | null
  } catch (cause) {
    if (cause instanceof CorruptBytes) throw cause
    // The SyntaxError is not attached, because it quotes the text, which may contain user data.
    throw new CorruptBytes(`an attempt log of ${bytes.length} bytes is not valid JSON`)
  }
  const { attempts, lines } = value ?? {}
  if (
    !Array.isArray(attempts) ||
    !attempts.every(isAttempt) ||
    !Array.isArray(lines) ||
    !lines.every(isLogLine)
  )
    throw new CorruptBytes('an attempt log has an invalid list of attempts or log lines')
  return value as RunNotes
}

function isAttempt(value: Partial<AttemptNote> | null): boolean {
  const { attempt, node, worker, startedAt, endedAt, end } = value ?? {}
  const areStrings = [node, worker, end].every(text => typeof text === 'string')
  return areStrings && [attempt, startedAt, endedAt].every(number => typeof number === 'number')
}

function isLogLine(value: Partial<RunLine> | null): boolean {
  return typeof value?.at === 'number' && typeof value.line === 'string'
}

/** Merges the notes that several owners wrote for one run. */
export function mergeNotes(all: readonly RunNotes[]): RunNotes | undefined {
  const [first, ...rest] = all
  if (first === undefined || rest.length === 0) return first
  return {
    attempts: mergeAttempts(all.flatMap(({ attempts }) => attempts)),
    lines: mergeLines(all.map(({ lines }) => lines)),
    cut: all.reduce((sum, { cut = 0 }) => sum + cut, 0),
  }
}

/** Merges log lines without duplicates. An attempt that outlives its engine resends its lines to the next engine. */
function mergeLines(all: ReadonlyArray<readonly RunLine[]>): RunLine[] {
  const joined = new Map<string, RunLine>()
  for (const lines of all) {
    const counts = new Map<string, number>()
    for (const line of lines) {
      const text = `${line.at} ${line.line}`
      counts.set(text, (counts.get(text) ?? 0) + 1)
      joined.set(`${counts.get(text)} ${text}`, line)
    }
  }
  return [...joined.values()].sort((a, b) => a.at - b.at)
}

/** Merges a run's attempts. Several nodes may have recorded the same attempt. */
export function mergeAttempts<
  A extends Pick<AttemptNote, 'attempt' | 'node' | 'worker'> & {
    readonly end: string
    readonly startedAt: number | null
    readonly endedAt: number | null
  },
>(all: readonly A[]): A[] {
  const nameOf = ({ attempt, end, node, startedAt, endedAt }: A): string =>
    `${attempt} ${end} ${node} ${startedAt} ${endedAt}`
  const byName = new Map(all.map(each => [nameOf(each), each]))
  const isLost = ({ attempt, end }: A, { attempt: other }: A): boolean => end === 'lost' && attempt === other
  // An open entry is obsolete if the attempt outlived its engine and another engine recorded it again.
  const isSuperseded = (each: A, at: number, noted: readonly A[]): boolean =>
    each.end === 'open' &&
    noted.some(
      ({ attempt, worker, end }, other) =>
        attempt === each.attempt &&
        worker === each.worker &&
        end !== 'lost' &&
        (end !== 'open' || other > at),
    )
  const attempts = [...byName.values()].filter((...each) => !isSuperseded(...each))
  // If the owner died, another node recorded the attempt as lost. Only the owner's open entry names the worker.
  const open = attempts.filter(each => each.end === 'open' && attempts.some(other => isLost(other, each)))
  return attempts
    .filter(each => !open.includes(each))
    .map(each => {
      const begun = open.find(other => isLost(each, other))
      return begun === undefined ? each : { ...each, node: begun.node, worker: begun.worker }
    })
    .sort((a, b) => a.attempt - b.attempt || (a.startedAt ?? 0) - (b.startedAt ?? 0))
}
