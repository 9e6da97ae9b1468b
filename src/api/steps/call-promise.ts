/**
 * The promise of a step, sleep or message wait. It observes how the handler uses it, which a native promise hides.
 *
 * Invariants: a wait that only settled races have used takes no message, and a step that nothing has used cannot fail
 * unnoticed. Any use that is not understood counts as an `await`. Tested by test/testing/steps/unawaited-calls.test.ts.
 *
 * `await` and `Promise.race` read a promise's `constructor`. If that is `Promise`, `await` subscribes without calling
 * `then`, and a race passes its own resolve function to `then`. Both are defined on the subclass, because overriding them
 * on a native promise would turn off V8's fast paths in the whole process.
 */

import { captureStack } from '../../adapters/system/call-stack.ts'

type Resolve = (value: unknown) => void

/** The state that the promises of one invocation share. */
export class CallUses {
  /** The steps that nothing has used yet, and the unused promises from `then` that have rejected. */
  readonly unused = new Set<CallPromise<unknown>>()
  /** Races are detected only after the first message wait, because that needs a stack. */
  hasWaits = false
}

/** A longer chain of `then` calls counts as an `await`, because each use walks the whole chain. */
const CHAIN_LENGTH_MAX = 16
/** The resolve functions of the races that are known to have a winner. */
const settledRaces = new WeakSet<Resolve>()
/** True while this file uses a promise itself. */
let isOwnUse = false

export class CallPromise<T> extends Promise<T> {
  /** Has the same outcome. Subscribing to it does not count as a use. */
  readonly source: Promise<T>
  readonly #uses: CallUses
  readonly #parent: CallPromise<unknown> | undefined
  readonly #depth: number
  /** The number of uses other than races and `then`. */
  #awaitCount = 0
  #races: Resolve[] | undefined
  #children: Array<CallPromise<unknown>> | undefined
  /** Called at the next use of this promise or of a promise derived from it. */
  onUse: (() => void) | undefined

  static {
    Object.defineProperty(CallPromise.prototype, 'constructor', {
      get(this: object) {
        if (!isOwnUse && #uses in this) {
          this.#awaitCount++
          this.#markUsed()
        }
        return Promise
      },
    })
  }

  constructor(source: Promise<T>, uses: CallUses, parent?: CallPromise<unknown>) {
    super((resolve, reject) => {
      source.then(resolve, (error: unknown) => {
        if (parent !== undefined && this.#isUnused) uses.unused.add(this)
        // The handler may await the promise later. Node.js would end the process meanwhile.
        void this.#subscribe(undefined, () => undefined)
        reject(error)
      })
    })
    this.source = source
    this.#uses = uses
    this.#parent = parent
    this.#depth = parent === undefined ? 0 : parent.#depth + 1
  }

  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  override then<A = T, B = never>(
    done?: ((value: T) => A | PromiseLike<A>) | null,
    failed?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.#markUsed()
    const isCombinator = isNative(done)
    if (!isCombinator && this.#depth < CHAIN_LENGTH_MAX) {
      const child = new CallPromise(this.#subscribe(done, failed), this.#uses, this)
      this.#children ??= []
      this.#children.push(child)
      return child
    }
    const race = isCombinator && this.#uses.hasWaits ? callingRace() : undefined
    if (!isCombinator || race === undefined) {
      this.#awaitCount++
      return this.#subscribe(done, failed) as Promise<A | B>
    }
    // The race has just read `constructor`.
    this.#awaitCount--
    this.#races ??= []
    this.#races.push(done)
    return this.#subscribe(
      value => {
        settledRaces.add(done)
        return done(value) as A
      },
      error => {
        if (race === 'race') settledRaces.add(done)
        return failed?.(error) as B
      },
    )
  }

  /** True if the promise is known to have lost every race that it is in, and has no other use. */
  get hasLost(): boolean {
    return !this.#isUsedOutsideRaces && (this.#races?.every(race => settledRaces.has(race)) ?? true)
  }

  /**
   * Returns false if a value would reach nobody. Otherwise, the source must be fulfilled now. This also detects a race
   * that a native promise has won: a resolve function reads the `then` of its value only if the race is still open.
   */
  acceptsValue(): boolean {
    if (this.#isUsedOutsideRaces) return true
    const { source } = this
    let isOpen = false
    const offer = {
      // biome-ignore lint/suspicious/noThenProperty: it makes the race follow the source
      get then() {
        isOpen = true
        return source.then.bind(source)
      },
    }
    for (const race of this.#races ?? []) {
      race(offer)
      settledRaces.add(race)
    }
    return isOpen
  }

  get #isUnused(): boolean {
    return this.#awaitCount === 0 && this.#races === undefined && this.#children === undefined
  }

  /** An unused promise counts, because the handler may await it later. */
  get #isUsedOutsideRaces(): boolean {
    return this.#awaitCount > 0 || this.#isUnused || this.#children?.some(child => !child.hasLost) === true
  }

  #markUsed(): void {
    this.#uses.unused.delete(this)
    for (let each: CallPromise<unknown> | undefined = this; each !== undefined; each = each.#parent) {
      const { onUse } = each
      each.onUse = undefined
      onUse?.()
    }
  }

  #subscribe<A, B>(
    done?: ((value: T) => A | PromiseLike<A>) | null,
    failed?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    isOwnUse = true
    try {
      return super.then(done, failed)
    } finally {
      isOwnUse = false
    }
  }
}

/** Returns true for the callbacks that the promise machinery creates. */
function isNative(callback: unknown): callback is Resolve {
  return (
    typeof callback === 'function' && callback.name === '' && String(callback).endsWith('[native code] }')
  )
}

/** Returns the name of the built-in function that is calling `then`, if it is `Promise.race` or `Promise.any`. */
function callingRace(): string | undefined {
  const caller = captureStack().find(frame => !frame.getFileName())
  const name = caller?.isAsync() === false ? caller.getFunctionName() : undefined
  return name === 'race' || name === 'any' ? name : undefined
}
