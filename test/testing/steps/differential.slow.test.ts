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
]

/** Single disturbances that have found a bug. */
const FINDINGS = [
  ['a failure during a probe, while a wait has lost its race', 134, true, 'retry', 13],
  ['an indexed call that reaches the entry of a wrapped call', 254, true, 'deploy', 1],
  ['a branch that outlives its loop item', 9020, false, 'retry', 27],
  ['a message that frees the worker of a pool', 9028, false, 'retry', 20],
  ['a worker of a pool whose step was in flight', 9028, false, 'crash', 24],
  ['a branch without a recorded index', 9029, true, 'deploy', 16],
  ['a branch that a probe delays', 9029, true, 'crash', 16],
  ['a limiter in a loop item', 9031, true, 'crash', 40],
  ['a branch that arrives after a probe', 9033, true, 'deploy', 20],
  ['rivals after a probe that proved nothing', 9049, true, 'retry', 4],
  ['such rivals in a loop item', 9061, true, 'retry', 44],
  ['an indexed call whose rival was in flight', 9069, true, 'crash', 28],
]

const { CARILLON_SEED, SEEDS = '20' } = process.env
const seeds =
  CARILLON_SEED === undefined
    ? FIXED_SEEDS.map(seed => [seed, false])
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

test.each(FINDINGS)('a workflow survives %s', async (_, seed, seemsToRace, kind, at) => {
  const program = generateProgram(seed, seemsToRace)
  const undisturbed = await new Trial(program).run()
  expect((await new Trial(program, { kind, at }).run()).problems(undisturbed)).toEqual([])
})
