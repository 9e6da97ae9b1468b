/** Injected bugs in the failover of client runs. The checker must detect each one. */

import type { Mutant } from '../../../sim/mutants/mutant.ts'
import { patchMutant } from '../../../sim/mutants/patched.ts'
import { ProxiedRuns } from '../../../src/engine/client/proxied-runs.ts'
import { AttemptReconciler } from '../../../src/engine/dispatch/remote/attempt-reconciler.ts'
import { AttemptReports } from '../../../src/engine/dispatch/remote/attempt-reports.ts'
import { Takeover } from '../../../src/engine/runs/takeover.ts'
import { findViolations } from './checker.ts'
import { CLIENT_FAULTS, ClientWorld, type Fault, NODE_FAULTS, type Shape } from './world.ts'

const nothing = () => () => undefined
const no = () => () => false

/** Each bug's `mix` names the topology and the fault that expose it. */
export const KNOWN_BUGS = [
  patchMutant(
    'nobody-awaited',
    'a new owner does not wait for clients',
    AttemptReconciler.prototype,
    'awaits',
    no,
    'copies kill',
  ),
  patchMutant(
    'written-starts-only',
    'a run whose start was not written begins as if for the first time',
    Takeover.prototype,
    'mayHaveBegun',
    no,
    'copies kill',
  ),
  patchMutant(
    'seats-forgotten',
    'a start knows nothing of the clients before it',
    AttemptReconciler.prototype,
    'expect',
    nothing,
    'lone kill',
  ),
  patchMutant(
    'permits-freed',
    'permits of a node that has gone are granted before its runs are counted',
    AttemptReconciler.prototype,
    'mayHaveUntrackedAttempts',
    no,
    'once kill',
  ),
  patchMutant(
    'reports-dropped',
    'steps and lines from meanwhile reach no engine',
    AttemptReports.prototype,
    'replay',
    nothing,
    'copies power-cut',
  ),
  patchMutant(
    'never-given-up',
    'a client goes on for ever with what nobody asks for',
    ProxiedRuns.prototype,
    'abandon',
    nothing,
    'copies client-cut-off',
  ),
] as const

/** Simulates one seed and returns the violations. */
export async function play(
  seed: number,
  shape: Shape,
  faults: readonly Fault[] = [...NODE_FAULTS, ...NODE_FAULTS, ...CLIENT_FAULTS],
): Promise<string[]> {
  const world = new ClientWorld(seed, shape)
  await world.start()
  await world.play(faults, 5)
  if (world.entries.length < 50) return [`too little: ${world.entries.length} entries`]
  return findViolations(world)
}

/** Returns the first violation found with the bug injected, or '' if no seed exposes it. */
export async function hunt(bug: Mutant, seeds: number): Promise<string> {
  const [shape, fault] = bug.mix.split(' ') as [Shape, Fault]
  // These patches take no ports.
  const { undo } = bug.apply(undefined as never)
  try {
    for (let seed = 1; seed <= seeds; seed++) {
      const [wrong] = await play(seed, shape, [fault])
      if (wrong !== undefined) return wrong
    }
    return ''
  } finally {
    undo()
  }
}
