/**
 * Lets the database adapters run in virtual time. They use the global timers, clocks and randomness instead of ports.
 * Inside a simulated process, those globals lead to the process's own clock. Other code still gets the real globals.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import crypto from 'node:crypto'
import { syncBuiltinESMExports } from 'node:module'
import { SystemClock } from '../../src/adapters/system/system-clock.ts'
import type { Timer } from '../../src/ports/clock.ts'
import { SimulatedProcess } from '../process.ts'
import type { SeededRandom } from '../seeded-random.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import type { Replacements } from './replacements.ts'

const current = new AsyncLocalStorage<ProcessWithGlobals>()

export class ProcessWithGlobals extends SimulatedProcess {
  readonly random: SeededRandom

  constructor(clock: VirtualClock, trace: Trace, random: SeededRandom) {
    super(clock, trace)
    this.random = random
  }

  override deliverNow(callback: () => void): void {
    current.run(this, () => super.deliverNow(callback))
  }

  /** Runs `act` as an event of this process. The promise never settles if the process dies first. */
  run<T>(act: () => Promise<T>): Promise<T> {
    return new Promise(resolve => this.clock.defer(() => resolve(act())))
  }
}

class VirtualTimeout {
  timer: Timer

  constructor({ clock }: SimulatedProcess, callback: () => void, ms: number, repeats: boolean) {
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
  for (const kind of ['Timeout', 'Interval'] as const) {
    const clear = globalThis[`clear${kind}`]
    divert(
      globalThis,
      `set${kind}`,
      (process, callback: () => void, ms: number = 0) =>
        new VirtualTimeout(process, callback, ms, kind === 'Interval'),
    )
    replacements.set(globalThis, `clear${kind}`, (timeout: VirtualTimeout | NodeJS.Timeout | undefined) =>
      timeout instanceof VirtualTimeout ? timeout.timer.cancel() : clear(timeout),
    )
  }
  divert(globalThis, 'setImmediate', ({ clock }, callback: () => void) => clock.defer(callback))
  divert(performance, 'now', ({ clock }) => clock.monotonic())
  divert(Date, 'now', ({ clock }) => clock.now())
  replacements.set(
    globalThis,
    'Date',
    new Proxy(Date, {
      construct: (target, args) => Reflect.construct(target, args.length === 0 ? [Date.now()] : args),
    }),
  )
  for (const name of ['now', 'monotonic', 'setTimer', 'defer'] as const)
    divert(SystemClock.prototype, name, ({ clock }, ...args) => Reflect.apply(clock[name], clock, args))
  divert(crypto, 'randomUUID', ({ random }) => Buffer.from(random.bytes(18)).toString('hex'))
  divert(crypto, 'randomBytes', ({ random }, length: number) => Buffer.from(random.bytes(length)))
  divert(crypto, 'randomFillSync', ({ random }, bytes: Uint8Array) => {
    bytes.set(random.bytes(bytes.length))
    return bytes
  })
  syncBuiltinESMExports()
}
