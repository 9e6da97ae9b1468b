/** Injects crashes, power cuts, restarts and network partitions while an operator repairs something. */

import type { Fleet, LifecyclePorts, Machine } from '../lifecycle/fleet.ts'
import { pickOf } from '../seeded-random.ts'

const FAULTS_MAX = 4
const KINDS = ['crash', 'crash', 'power cut', 'total power cut', 'restart', 'partition', 'partition'] as const

export class Faults {
  readonly #ports: LifecyclePorts
  readonly #fleet: Fleet
  #onRunStarted: (() => void) | undefined

  constructor(ports: LifecyclePorts, fleet: Fleet) {
    this.#ports = ports
    this.#fleet = fleet
  }

  /** A run that a bulk operation has just released marks the moment between a change and its checkpoint. */
  runStarted(): void {
    this.#onRunStarted?.()
  }

  /** Injects faults one after another until `work` settles, up to a limit. Resolves once the last fault has healed. */
  async during(work: Promise<unknown>): Promise<void> {
    const { history, random } = this.#ports
    let isDone = false
    const done = Promise.allSettled([work]).then(() => {
      isDone = true
    })
    for (let count = 0; count < FAULTS_MAX && !isDone; count++) {
      const started = Promise.withResolvers<void>()
      this.#onRunStarted = random.float() < 0.7 ? started.resolve : undefined
      await Promise.race([done, started.promise, history.sleep(random.float() * 4000)])
      if (!isDone) await this.#inject(pickOf(random, KINDS), pickOf(random, this.#fleet.machines))
    }
    await this.#fleet.stabilize()
  }

  async #inject(kind: (typeof KINDS)[number], machine: Machine): Promise<void> {
    const { history, random } = this.#ports
    const fleet = this.#fleet
    const lasting = (): Promise<void> => history.sleep(random.float() * pickOf(random, [1000, 20_000]))
    history.count(`fault ${kind}`)
    if (kind === 'partition') {
      const heal = fleet.isolate(machine)
      return lasting().then(heal)
    }
    const victims = kind === 'total power cut' ? fleet.machines : [machine]
    if (kind === 'restart') await fleet.stop(machine, 'close')
    else for (const each of victims) fleet.crash(each, kind !== 'crash')
    await lasting()
    await Promise.all(victims.map(each => fleet.start(each)))
  }
}
