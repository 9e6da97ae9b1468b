/** The graceful operations of a comparison. None of them stops the first machine. */

import type { Random } from '../../src/ports/random.ts'
import type { Fleet, Machine } from '../lifecycle/fleet.ts'
import { pickOf } from '../seeded-random.ts'

const MACHINES_MIN = 3
const MACHINES_MAX = 7

async function restart(fleet: Fleet, machine: Machine): Promise<void> {
  await fleet.stop(machine, 'close')
  await fleet.start(machine)
}

async function join(fleet: Fleet, count: number): Promise<void> {
  await Promise.all(
    Array.from({ length: Math.min(count, MACHINES_MAX - fleet.machines.length) }, () => fleet.add()),
  )
}

async function drain(fleet: Fleet, random: Random, count: number): Promise<void> {
  const leaving = new Set(Array.from({ length: count }, () => pickOf(random, fleet.machines.slice(1))))
  const machines = [...leaving].slice(0, fleet.machines.length - MACHINES_MIN)
  await Promise.all(machines.map(machine => fleet.stop(machine, 'drain')))
  for (const machine of machines) fleet.discard(machine)
}

export const OPERATIONS: Readonly<Record<string, (fleet: Fleet, random: Random) => Promise<void>>> = {
  'a restart': (fleet, random) => restart(fleet, pickOf(random, fleet.machines.slice(1))),
  async 'a rolling deploy'(fleet) {
    for (const machine of fleet.machines.slice(1)) await restart(fleet, machine)
  },
  'a join': (fleet, random) => join(fleet, pickOf(random, [1, 1, 2, 3])),
  async 'a replacement'(fleet, random) {
    const count = pickOf(random, [1, 1, 2, 3])
    await join(fleet, count)
    await drain(fleet, random, count)
  },
  'a drain': (fleet, random) => drain(fleet, random, pickOf(random, [1, 3])),
}
