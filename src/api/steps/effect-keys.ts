/**
 * Derives the idempotency keys of `once()` and `fetchOnce()` in a workflow. External systems store these keys, so their
 * format must never change.
 *
 * Inside `run.each()`, a call without a name gets a key from the item's identity. The position would not do, because a
 * page that is repeated after a crash may have shifted. A name identifies a side effect in the whole run.
 *
 * Invariant: two steps or two items share a key only on purpose. A replay skips finished steps and items, so their use
 * of a key is stored. Tested by test/testing/steps/loop-effects.test.ts and test/integrations/guard/reused-keys.test.ts.
 */

import { reusedKeyError } from '../../lib/effect-scope.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { parseStepKey, stepDisplayName } from '../../model/task/steps/keys.ts'
import { EFFECT_NOTE_PREFIX, NOTE, noteEntry, noteOf } from '../../model/task/steps/notes.ts'
import type { CallNumbers } from './call-numbers.ts'
import { loopError } from './loop-pages.ts'
import type { StepLog } from './step-log.ts'
import type { StepsHost } from './step-options.ts'

/** One call of `once()` or `fetchOnce()`. */
export interface EffectCall {
  readonly name: string | undefined
  readonly isRead: boolean
  readonly isShared: boolean
  /** The key of the enclosing step. */
  readonly step: string | undefined
  /** The enclosing loops, innermost first. */
  readonly positions: readonly LoopPosition[]
}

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

export class EffectKeys {
  readonly #host: Pick<StepsHost, 'warn'>
  readonly #log: StepLog
  readonly #numbers: CallNumbers
  readonly #storedUses: NameUse[]
  readonly #uses: Map<string, NameUse>
  #hasWarned = false

  constructor(host: Pick<StepsHost, 'warn'>, log: StepLog, numbers: CallNumbers) {
    this.#host = host
    this.#log = log
    this.#numbers = numbers
    this.#storedUses = noteOf<NameUse[]>(log.steps, NOTE.effects) ?? []
    this.#uses = new Map(this.#storedUses.map(use => [use[0], use]))
  }

  /** Throws INVALID if no key can be derived, or if the key belongs to another side effect. */
  keySuffix(call: EffectCall): string {
    const { name, isRead, isShared, positions } = call
    if (!isRead && !isShared) this.#claimForStep(call)
    if (positions.length > 0) return this.#loopSuffix(call)
    if (name !== undefined && !isRead && !isShared && this.#uses.has(shortHash(String(name))))
      throw finalError(name, 'a call in run.each()')
    return ''
  }

  #claimForStep({ name, step, positions }: EffectCall): void {
    const { steps } = this.#log
    const key = EFFECT_NOTE_PREFIX + shortHash(JSON.stringify([positions[0]?.scope, name]))
    const owner = noteOf<string>(steps, key)
    const own = step && stepDisplayName({ key: step })
    if (owner === own) return
    if (owner !== undefined) {
      // A step that this invocation has not called may have been renamed or removed.
      const [ownerName, number] = parseStepKey(owner)
      if (this.#numbers.isTaken('step', ownerName, number))
        throw finalError(name, `a call in step "${owner}"`)
    }
    this.#log.append(noteEntry(steps, key, own))
  }

  #loopSuffix({ name, isRead, isShared, positions }: EffectCall): string {
    const { loop, scope, isLegacy } = positions[0] as LoopPosition
    const identity = hashText(JSON.stringify(positions.map(each => each.identity))).slice(0, 24)
    if (isRead) return name === undefined ? `/${identity}` : ''
    const use: NameUse = [shortHash(String(name ?? '')), shortHash(scope), identity]
    if (name !== undefined) {
      if (isShared || this.#claim(use)) return ''
      // A manual retry must fail at this item again.
      this.#store(this.#uses.get(use[0]) as NameUse)
      throw finalError(name, `the call for another item of run.each("${loop}")`)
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
    if (isStored) this.#store(use)
    return true
  }

  #store(use: NameUse): void {
    if (this.#storedUses.includes(use)) return
    this.#storedUses.push(use)
    this.#log.append(noteEntry(this.#log.steps, NOTE.effects, this.#storedUses))
  }

  #warn(loop: string, problem: string): void {
    if (!this.#hasWarned) this.#host.warn(`run.each("${loop}") ${problem}`)
    this.#hasWarned = true
  }
}

function finalError(name: string | undefined, other: string): Error {
  return Object.assign(reusedKeyError(name, other), { retryable: false })
}

function shortHash(text: string): string {
  return hashText(text).slice(0, 16)
}
