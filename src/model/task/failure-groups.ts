/** Adds up failed runs by error, because thousands of failures usually have only a few causes. Browsers load this file too. */

/** The runs of one handler that failed with the same error. */
export interface FailureGroup {
  readonly id: string
  readonly name: string
  /** The error, with a pattern as its message. */
  readonly error: { readonly name: string; readonly message: string; readonly code?: string | undefined }
  /** The original message of the latest failure. */
  readonly message?: string | undefined
  readonly count: number
  readonly firstAt: number
  readonly lastAt: number
  /** The IDs of a few affected tasks. */
  readonly tasks: readonly string[]
}

/** One part of the failures. The parts do not overlap, so their counts can be added. */
export interface Failures {
  readonly failures: readonly FailureGroup[]
  readonly isWhole: boolean
  readonly after?: string | undefined
}

/** The cursor of the first part. */
export const FIRST_PART = 'start'
const SAMPLE_TASKS_PER_GROUP = 5

export class FailureGroups {
  readonly #groups = new Map<string, FailureGroup>()

  get size(): number {
    return this.#groups.size
  }

  add(added: FailureGroup): void {
    const known = this.#groups.get(added.id)
    if (known === undefined) return void this.#groups.set(added.id, added)
    const [newer, older] = added.lastAt > known.lastAt ? [added, known] : [known, added]
    this.#groups.set(added.id, {
      ...newer,
      count: newer.count + older.count,
      firstAt: Math.min(newer.firstAt, older.firstAt),
      tasks: [...new Set([...newer.tasks, ...older.tasks])].slice(0, SAMPLE_TASKS_PER_GROUP),
    })
  }

  /** Returns the groups, largest first. */
  sorted(): FailureGroup[] {
    return [...this.#groups.values()].sort((a, b) => b.count - a.count || b.lastAt - a.lastAt)
  }
}

/** Requests all parts of the failures, and adds them up. */
export async function allFailures(readPart: (after?: string) => Promise<Failures>): Promise<Failures> {
  const groups = new FailureGroups()
  for (let part = await readPart(FIRST_PART); ; part = await readPart(part.after)) {
    for (const group of part.failures) groups.add(group)
    if (part.after === undefined) return { failures: groups.sorted(), isWhole: part.isWhole }
  }
}

/** Failures are grouped by this many leading characters of their error messages. */
export const MESSAGE_LENGTH_MAX = 300

/**
 * Removes the variable parts of an error message: UUIDs, numbers and long IDs that contain digits. A handler's failures
 * are grouped by the resulting pattern.
 */
export function errorPattern(message: string): string {
  return message
    .replace(/\b[0-9a-f]{8}-(?:[0-9a-f]{4}-){3}[0-9a-f]{12}\b/gi, '…')
    .replace(/\b(?=[\w-]*\d)[\w-]{12,}\b/g, '…')
    .replace(/\d+(?:[.,:-]\d+)*/g, '…')
}
