/**
 * The workload, checker and mutants for `when.per`. Each dependent task pairs two hourly tasks by hour. A user backfills
 * past hours in random order, sometimes twice and sometimes for only one of the two tasks.
 */

import { type Completion, PeriodPairing } from '../../../src/model/task/schedule/when-periods.ts'
import type { Mutant } from '../../mutants/mutant.ts'
import { patchMutant } from '../../mutants/patched.ts'
import { below, pickOf } from '../../seeded-random.ts'
import type { MeshChecker } from '../checkers/checker.ts'
import { poisonRuns } from '../checkers/task-log.ts'
import { describeInvocation, duplicateViolations, isOverdue } from './timing-checkers.ts'
import type { TimingHistory } from './timing-history.ts'
import type { TimingUser } from './timing-user.ts'

const HOUR_MS = 3_600_000
/** Precedes every simulated date, because only past hours can be backfilled. The earliest date is in dst-schedules.ts. */
const FIRST_HOUR = Date.UTC(2017, 0, 1)
const GUARANTEES = ['at-least-once', 'exactly-once'] as const

export async function runPeriods(
  user: TimingUser,
  number: number,
  seen: TimingHistory,
  isStopped: () => boolean,
): Promise<void> {
  const { random } = user
  const id = `hourly-report-${number}`
  const all = [`hourly-load-${number}`, `hourly-rates-${number}`]
  const deploy = (): Promise<unknown> =>
    user.callUntilSuccess(client =>
      client.schedule({ ...user.task(id, GUARANTEES[number % 2]), when: { all, per: 'hour' } }),
    )
  await deploy()
  seen.periodTasks.push({ id, all })
  const tasks = all.map((each, i) => ({
    ...user.task(each, pickOf(random, GUARANTEES)),
    cron: `${10 + 30 * i} * * * *`,
  }))
  // The freeze checker expects runs until the end of the simulation.
  const tick = { ...user.task(`tick-${number}`, 'at-least-once'), every: 5000 }
  await user.callUntilSuccess(client => client.schedule([...tasks, tick]))
  for (let round = 0; !isStopped(); round++) {
    const since = FIRST_HOUR + (Math.floor(round / 2) + below(random, 6)) * HOUR_MS
    const options = { since, until: since + (1 + below(random, 2)) * HOUR_MS, key: `r${round}` }
    await user.call(client => client.backfill(pickOf(random, all), options))
    if (random.float() < 0.1) await deploy()
    await user.pause(200, 3000)
  }
}

/**
 * An hour gets one run, after every dependency has completed a run that was scheduled in that hour.
 *
 * Exceptions: an attempt is repeated after a crash or partition, and a run may fail as poison.
 */
export const periodChecker: MeshChecker = {
  name: 'per',
  check(history, _plan, fail) {
    const seen = history.tasks?.timing
    if (seen === undefined) return
    for (const { id, all } of seen.periodTasks) {
      const runs = Map.groupBy(seen.invocationsOf(id), ({ instant }) => instant)
      const inputs = Map.groupBy(
        all.flatMap(task => seen.invocationsOf(task)),
        ({ instant }) => hourOf(instant),
      )
      history.count('periods run', runs.size)
      for (const hour of new Set([...runs.keys(), ...inputs.keys()])) {
        const completionsOf = (task: string): number[] =>
          (inputs.get(hour) ?? []).filter(each => each.task === task).map(each => each.completedAt)
        const readyAt = Math.max(...all.map(task => Math.min(...completionsOf(task))))
        const entries = runs.get(hour) ?? []
        const [first] = entries
        if (first !== undefined && first.at < readyAt)
          fail(`${describeInvocation(first)}, before its dependencies completed that hour`)
        for (const text of duplicateViolations(history, entries)) fail(text)
        const isPoisoned = poisonRuns(history).some(
          run => [id, ...all].includes(run.backfillOf ?? run.task) && hourOf(run.scheduledAt) === hour,
        )
        if (first === undefined && isOverdue(history, readyAt) && !isPoisoned)
          fail(`${id} has not run for the hour ${hour}, although its dependencies completed`)
      }
    }
  },
}

function hourOf(at: number): number {
  return at - (at % HOUR_MS)
}

export const PERIOD_MUTANTS: readonly Mutant[] = [
  patchMutant(
    'periods-mixed',
    'completions of different periods count together',
    PeriodPairing.prototype,
    'firstReady',
    firstReady =>
      function (this: unknown, required) {
        return firstReady.call(this, this instanceof PeriodPairing && this.pending.size > 1 ? 1 : required)
      },
    'period-calm',
  ),
  patchMutant(
    'late-period-dropped',
    'a completion is dropped if a later period has already run',
    PeriodPairing.prototype,
    'awaits',
    awaits =>
      function (this: unknown, run) {
        return (
          this instanceof PeriodPairing &&
          this.periodOf(run as Completion) > Math.max(...this.finished) &&
          awaits.call(this, run)
        )
      },
    'period-calm',
  ),
].map(mutant => ({ ...mutant, minutes: 0.4 }))
