/**
 * Runs generated workflows once undisturbed, and once with a crash, a retry or a deploy at each await. The outcome is
 * one that an undisturbed run could have. Only a workflow with ambiguous calls may be blocked, and only a side effect that
 * was in flight may repeat, with the same idempotency key. `CARILLON_SEED=n SEEDS=count` runs other workflows.
 */

import { expect, test } from 'vitest'
import { generateProgram } from './differential/programs.ts'
import { DISTURBANCES, Trial } from './differential/trial.ts'

/** A change to the generator gives these seeds other workflows, so choose them again. */
const FIXED_SEEDS = [
  1, // A race, and a branch behind a wrapper.
  4, // Nested branches in a pool, of which one fails.
  14, // Unique names under a limiter, with a failure outside of steps.
  15, // An at-most-once child that fails.
  45, // A shared name in the slot that a failed branch has freed.
  102, // Sleeps under a limiter.
  134, // Equal sleeps under a limiter, of which a crash interrupts one.
  164, // A shared name under a limiter.
  175, // A deadline in two rounds.
  184, // A wait that loses a race.
  213, // An exactly-once child.
  232, // A shared name in Promise.all.
  247, // A loop whose step removes its item.
  254, // A wrapper that hides the branch of a later step.
  9020, // A branch that outlives its loop item.
  9028, // A message that frees the worker of a pool.
]

const RACING_SEEDS = [
  134, // A failure during a probe, while a wait has lost its race.
  254, // An indexed call that reaches the entry of a wrapped call.
  9029, // One branch records its index, and the other does not.
  9031, // A limiter in a loop item.
  9033, // A branch that arrives after a probe.
]

const { CARILLON_SEED, SEEDS = '20' } = process.env
const seeds =
  CARILLON_SEED === undefined
    ? [...FIXED_SEEDS.map(seed => [seed, false]), ...RACING_SEEDS.map(seed => [seed, true])]
    : Array.from({ length: Number(SEEDS) }, (_, i) => Number(CARILLON_SEED) + i).map(seed => [
        seed,
        seed % 2 === 1,
      ])

test.each(seeds)(
  'no disturbance changes the workflow of seed %i (seems to race: %s)',
  async (seed, seemsToRace) => {
    const program = generateProgram(seed, seemsToRace)
    const undisturbed = await new Trial(program).run()
    expect(undisturbed.problems(undisturbed), JSON.stringify(program)).toEqual([])
    for (let at = 1; at <= undisturbed.pointCount; at++)
      for (const kind of DISTURBANCES) {
        const trial = await new Trial(program, { kind, at }).run()
        expect(trial.problems(undisturbed), `${kind} at await ${at} of ${JSON.stringify(program)}`).toEqual(
          [],
        )
      }
  },
)
