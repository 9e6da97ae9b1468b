/**
 * The lane cursors that wait for a read (lane-cursors.ts). Handlers and priorities are served round-robin, so that a
 * handler with many tenants cannot delay another handler.
 */

import { LEVEL_LENGTH } from '../../store/indexes/lane-index.ts'
import type { ByteString } from '../../store/sorted-lists.ts'

export class CursorRequests<C extends { readonly prefix: ByteString }> {
  readonly #byLevel = new Map<ByteString, Set<C>>()
  size = 0

  /** Returns true if a cursor of the same handler and priority is waiting. */
  hasLevelOf(prefix: ByteString): boolean {
    return this.#byLevel.has(levelOf(prefix))
  }

  add(cursor: C): void {
    const level = levelOf(cursor.prefix)
    const cursors = this.#byLevel.get(level) ?? new Set<C>()
    if (!cursors.has(cursor)) this.size++
    this.#byLevel.set(level, cursors.add(cursor))
  }

  /** Moves the cursor's level behind the other levels. */
  delete(cursor: C): void {
    const level = levelOf(cursor.prefix)
    const cursors = this.#byLevel.get(level)
    if (cursors?.delete(cursor) !== true) return
    this.size--
    this.#byLevel.delete(level)
    if (cursors.size > 0) this.#byLevel.set(level, cursors)
  }

  /** Returns the next `max` cursors without removing them. */
  next(max: number): C[] {
    const levels = [...this.#byLevel.values().take(max)]
    return levels.flatMap(cursors => [...cursors.values().take(Math.floor(max / levels.length))])
  }
}

function levelOf(prefix: ByteString): ByteString {
  return prefix.slice(0, LEVEL_LENGTH)
}
