/** Runs one seed: drives a cluster with clients and faults, then checks its history. */

import { SeededRandom } from '../seeded-random.ts'
import { checkInvariants } from './checkers.ts'
import { Clients } from './clients.ts'
import { Cluster } from './cluster.ts'
import { MIXES, type Mix, OPT_IN_MIXES } from './environment.ts'
import { Faults } from './faults.ts'
import type { InjectedBugs } from './flaws.ts'

export class World extends Cluster {
  readonly clients: Clients = new Clients(this)

  run(): string[] {
    const { stormMs, healMs } = this.options
    this.begin()
    const faults = new Faults(this)
    faults.begin(stormMs)
    this.clients.begin(stormMs)
    this.agenda.runUntil(stormMs)
    faults.heal()
    const { violations: broken } = this.history
    this.agenda.runUntil(stormMs + healMs * 0.7)
    broken.push(...checkInvariants(this, 'healed'))
    this.agenda.runUntil(stormMs + healMs)
    broken.push(...checkInvariants(this, 'end'))
    return broken
  }
}

/** Creates the simulation for a seed. The seed determines all options that are not given. */
export function worldOf(seed: number, mix?: Mix, flaws?: InjectedBugs): World {
  const random = new SeededRandom(`options ${seed}`)
  const stores = 3 + Math.floor(random.float() * 3)
  // The fault mixes that run only with `--mix` use two replicas, because a third would hide the data loss from some
  // injected bugs.
  const isOptInMix = OPT_IN_MIXES.some(each => each === mix)
  const ranges = 2 ** (1 + Math.floor(random.float() * 2))
  return new World(
    {
      seed,
      stores,
      replicas: isOptInMix ? 2 : 3,
      ranges,
      mix: mix ?? (MIXES[seed % MIXES.length] as Mix),
      stormMs: 9000,
      healMs: 7000,
    },
    flaws,
  )
}

export function runSeed(seed: number, mix?: Mix, flaws?: InjectedBugs): string[] {
  const world = worldOf(seed, mix, flaws)
  try {
    return world.run()
  } catch (error) {
    return [
      `threw: ${error instanceof Error ? (error.stack ?? error.message).split('\n').slice(0, 4).join(' ') : String(error)}`,
    ]
  }
}
