/**
 * Lets the database adapters run in virtual time. They use the global timers, clocks and randomness instead of ports.
 * Inside a simulated process, those globals lead to the process's own clock. Other code still gets the real globals.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import crypto from 'node:crypto'
import { syncBuiltinESMExports } from 'node:module'
import { parentPort } from 'node:worker_threads'
import { SystemClock } from '../../src/adapters/system/system-clock.ts'
import type { Clock, Timer } from '../../src/ports/clock.ts'
import { SimulatedProcess } from '../process.ts'
import type { SeededRandom } from '../seeded-random.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import type { Replacements } from './replacements.ts'

const current = new AsyncLocalStorage<ProcessWithGlobals>()

export class ProcessWithGlobals extends SimulatedProcess {
  readonly random: SeededRandom
  /** The clock to which the globals lead. */
  globalClock: Clock = this.clock

  constructor(clock: VirtualClock, trace: Trace, random: SeededRandom) {
    super(clock, trace)
    this.random = random
  }

  override deliverNow(callback: () => void): void {
    this.enter(() => super.deliverNow(callback))
  }

  /** Runs `act` immediately, with the globals of this process. */
  enter<T>(act: () => T): T {
    return current.run(this, act)
  }

  /** Runs `act` as an event of this process. The promise never settles if the process dies first. */
  run<T>(act: () => Promise<T>): Promise<T> {
    return new Promise(resolve => this.clock.defer(() => resolve(act())))
  }
}

class VirtualTimeout {
  timer: Timer

  constructor(clock: Clock, callback: () => void, ms: number, repeats: boolean) {
    const delayMs = Math.max(1, ms)
    const fire = (): void => {
      if (repeats) this.timer = clock.setTimer(delayMs, fire)
      callback()
    }
    this.timer = clock.setTimer(delayMs, fire)
  }

  unref(): this {
    return this
  }
}

export function installVirtualGlobals(replacements: Replacements): void {
  const divert = <Args extends unknown[]>(
    target: object,
    name: string,
    virtual: (process: ProcessWithGlobals, ...args: Args) => unknown,
  ): void => {
    const real = Reflect.get(target, name) as (...args: Args) => unknown
    replacements.set(target, name, function (this: unknown, ...args: Args) {
      const process = current.getStore()
      return process === undefined ? real.apply(this, args) : virtual(process, ...args)
    })
  }
  const clock = (): Clock => (current.getStore() as ProcessWithGlobals).globalClock
  const clear = (timeout: VirtualTimeout | undefined): void => timeout?.timer.cancel()
  const globals = {
    setTimeout: (callback: () => void, ms = 0) => new VirtualTimeout(clock(), callback, ms, false),
    setInterval: (callback: () => void, ms = 0) => new VirtualTimeout(clock(), callback, ms, true),
    clearTimeout: clear,
    clearInterval: clear,
    setImmediate: (callback: () => void) => clock().defer(callback),
    performance: { now: () => clock().monotonic(), timeOrigin: 0 },
    Date: new Proxy(Date, {
      construct: (target, args) => Reflect.construct(target, args.length === 0 ? [clock().now()] : args),
      get: (target, name) => (name === 'now' ? () => clock().now() : Reflect.get(target, name)),
    }),
    // An alert must not reach a real webhook.
    fetch: () => Promise.reject(new Error('A simulated process cannot make HTTP requests.')),
  }
  for (const [name, value] of Object.entries(globals))
    replacements.setGlobal(name, value, () => current.getStore() !== undefined)
  for (const name of ['now', 'monotonic', 'setTimer', 'defer'] as const)
    divert(SystemClock.prototype, name, ({ globalClock }, ...args) =>
      Reflect.apply(globalClock[name], globalClock, args),
    )
  // The adapters send their log to the parent thread, which could be a test runner.
  if (parentPort !== null) divert(parentPort, 'postMessage', () => undefined)
  divert(crypto, 'randomUUID', ({ random }) => Buffer.from(random.bytes(18)).toString('hex'))
  divert(crypto, 'randomBytes', ({ random }, length: number) => Buffer.from(random.bytes(length)))
  divert(crypto, 'randomFillSync', ({ random }, bytes: Uint8Array) => {
    bytes.set(random.bytes(bytes.length))
    return bytes
  })
  syncBuiltinESMExports()
}
