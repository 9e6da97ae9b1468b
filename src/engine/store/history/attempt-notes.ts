/**
 * Notes of a run: what only the node that owned it knows of its attempts. Where each was carried out, when it began and how it ended,
 * and the lines that its handler wrote. Changes do not have them, so they are written behind, by the second, and sent to the other
 * stores of the range: a node that is killed takes those of its last second along.
 */

import { CorruptBytes } from '../../../lib/bytes.ts'
import { openBytes, sealJson } from '../../../lib/checksum.ts'
import type { RunLine } from '../../../model/task/views.ts'

export interface AttemptNote {
  readonly attempt: number
  /** The node that carried it out, and its process; of an attempt that was lost with its owner, the owner. */
  readonly node: string
  readonly worker: string
  /** Epoch ms; 0: its handler was not entered, or nobody knows when. */
  readonly startedAt: number
  /** Epoch ms; 0: it has not ended. */
  readonly endedAt: number
  /** `failed` also if the run was tried again. */
  readonly end: 'completed' | 'failed' | 'timeout' | 'lost' | 'returned' | 'open'
  readonly error?: string | undefined
}

export interface RunNotes {
  readonly attempts: readonly AttemptNote[]
  readonly lines: readonly RunLine[]
  /** Lines that were too many. */
  readonly cut?: number | undefined
}

/** The notes of a run that is not over, in memory. */
export interface OpenNotes {
  readonly attempts: AttemptNote[]
  readonly lines: RunLine[]
  chars: number
  cut: number
}

/** Attempts of a run that are noted: the newest. */
export const ATTEMPTS_MAX = 50
/** Of the lines of a run the newest are kept, up to this size, characters. */
export const LINES_CHARS_MAX = 64 * 1024
const NOTES_BYTES_MAX = 1024 * 1024

export function encodeNotes(notes: RunNotes): Uint8Array {
  return sealJson(notes)
}

/** Throws CorruptBytes. */
export function decodeNotes(bytes: Uint8Array): RunNotes {
  if (bytes.length > NOTES_BYTES_MAX) throw new CorruptBytes(`notes of ${bytes.length} bytes`)
  let value: Partial<RunNotes> | null
  try {
    value = JSON.parse(Buffer.from(openBytes(bytes)).toString()) as Partial<RunNotes> | null
  } catch (cause) {
    if (cause instanceof CorruptBytes) throw cause
    throw new CorruptBytes('notes that are not JSON', { cause })
  }
  const { attempts, lines } = value ?? {}
  if (!Array.isArray(attempts) || !attempts.every(isAttempt) || !Array.isArray(lines) || !lines.every(isLine))
    throw new CorruptBytes('notes without attempts and lines')
  return value as RunNotes
}

function isAttempt(value: Partial<AttemptNote> | null): boolean {
  const { attempt, node, worker, startedAt, endedAt, end } = value ?? {}
  const areTexts = [node, worker, end].every(text => typeof text === 'string')
  return areTexts && [attempt, startedAt, endedAt].every(number => typeof number === 'number')
}

function isLine(value: Partial<RunLine> | null): boolean {
  return typeof value?.at === 'number' && typeof value.line === 'string'
}

/** The notes of several owners of one run, as one. */
export function joinedNotes(all: readonly RunNotes[]): RunNotes | undefined {
  const [first, ...rest] = all
  if (first === undefined || rest.length === 0) return first
  return {
    attempts: joinedAttempts(all.flatMap(({ attempts }) => attempts)),
    lines: joinedLines(all.map(({ lines }) => lines)),
    cut: all.reduce((sum, { cut = 0 }) => sum + cut, 0),
  }
}

/** An attempt that has outlived its engine has told its lines to the next one again. */
function joinedLines(all: ReadonlyArray<readonly RunLine[]>): RunLine[] {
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

/** The attempts of one run, of which several nodes may have noted the same. */
export function joinedAttempts<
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
  // It has outlived its engine, and another one has noted how it went on.
  const wentOn = (each: A, at: number, noted: readonly A[]): boolean =>
    each.end === 'open' &&
    noted.some(
      ({ attempt, worker, end }, other) =>
        attempt === each.attempt &&
        worker === each.worker &&
        end !== 'lost' &&
        (end !== 'open' || other > at),
    )
  const attempts = [...byName.values()].filter((...each) => !wentOn(...each))
  // Its owner has died: another node has noted that it is over, and only that one knew who had it.
  const open = attempts.filter(each => each.end === 'open' && attempts.some(other => isLost(other, each)))
  return attempts
    .filter(each => !open.includes(each))
    .map(each => {
      const begun = open.find(other => isLost(each, other))
      return begun === undefined ? each : { ...each, node: begun.node, worker: begun.worker }
    })
    .sort((a, b) => a.attempt - b.attempt || (a.startedAt ?? 0) - (b.startedAt ?? 0))
}
