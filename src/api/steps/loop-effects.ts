/**
 * Derives the idempotency keys of `once()` and `fetchOnce()` inside `run.each()`. External systems store these keys, so
 * their format must never change.
 *
 * A call without a name gets a key from the item's identity. The position would not do, because a page that is repeated
 * after a crash may have shifted. A name identifies a side effect in the whole run, so two items must not share a name
 * by accident.
 */

import { hashText } from '../../model/task/ids/derived-ids.ts'
import { NOTE, noteEntry, noteOf } from '../../model/task/steps/notes.ts'
import { loopError } from './loop-pages.ts'
import type { StepLog } from './step-log.ts'
import type { StepsHost } from './step-options.ts'

/** The current item or page function of one loop. */
export interface LoopPosition {
  readonly loop: string
  /** The prefix of the item's step names. */
  readonly scope: string
  /** Distinguishes the item from all other items of the run. */
  readonly identity: string
  /** False if the identity is the item's content, which may differ when the page is fetched again. */
  readonly isStable: boolean
  /** True in a page that version 0.4.0 began. That version used the run's key for every item. */
  readonly isLegacy: boolean
}

/** The hashes of a name, and of the scope and identity of the first item that used the name. */
type NameUse = readonly [name: string, scope: string, identity: string]

/** Constant names appear in the first items, so only the first names are tracked. */
const STORED_NAMES_MAX = 16
const TRACKED_NAMES_MAX = 10_000

export class LoopEffects {
  readonly #host: Pick<StepsHost, 'warn'>
  readonly #log: StepLog
  readonly #storedUses: NameUse[]
  readonly #uses: Map<string, NameUse>
  #hasWarned = false

  constructor(host: Pick<StepsHost, 'warn'>, log: StepLog) {
    this.#host = host
    this.#log = log
    this.#storedUses = noteOf<NameUse[]>(log.steps, NOTE.effects) ?? []
    this.#uses = new Map(this.#storedUses.map(use => [use[0], use]))
  }

  /** `positions` lists the enclosing loops, innermost first. Throws INVALID if no key can be derived. */
  keySuffix(positions: readonly LoopPosition[], name: string | undefined, isRead: boolean): string {
    const { loop, scope, isLegacy } = positions[0] as LoopPosition
    const identity = hashText(JSON.stringify(positions.map(each => each.identity))).slice(0, 24)
    if (isRead) return name === undefined ? `/${identity}` : ''
    const use: NameUse = [shortHash(String(name ?? '')), shortHash(scope), identity]
    if (name !== undefined) {
      // Items may share a name on purpose, for example to send one mail for each customer.
      if (!this.#claim(use))
        this.#warn(
          loop,
          `uses the name '${name}' in once() or fetchOnce() for several items, so only the first item takes effect. If this is not intended, add the item's id to the name, or omit the name.`,
        )
      return ''
    }
    if (isLegacy && this.#claim(use, true)) {
      this.#warn(
        loop,
        'began in an earlier Carillon version, which gave all items the same idempotency key. Check the side effects of the items up to the current one.',
      )
      return ''
    }
    const unstable = positions.find(({ isStable }) => !isStable)
    if (unstable === undefined) return `/${identity}`
    throw loopError(
      unstable.loop,
      'cannot derive a key for once() or fetchOnce(), because the item has no id. Pass the key option to run.each(), or give the call a name that identifies the item.',
    )
  }

  /** Returns false if another item has used the name. An item that has only moved, or was only edited, is the same item. */
  #claim(use: NameUse, mustStore = false): boolean {
    const [name, scope, identity] = use
    const first = this.#uses.get(name)
    if (first !== undefined) return first[1] === scope || first[2] === identity
    const isStored = mustStore || this.#storedUses.length < STORED_NAMES_MAX
    if (isStored || this.#uses.size < TRACKED_NAMES_MAX) this.#uses.set(name, use)
    if (isStored) {
      this.#storedUses.push(use)
      this.#log.append(noteEntry(this.#log.steps, NOTE.effects, this.#storedUses))
    }
    return true
  }

  #warn(loop: string, problem: string): void {
    if (!this.#hasWarned) this.#host.warn(`run.each("${loop}") ${problem}`)
    this.#hasWarned = true
  }
}

function shortHash(text: string): string {
  return hashText(text).slice(0, 16)
}
