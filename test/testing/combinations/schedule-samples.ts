/** The options that decide when runs are due. */

import {
  type Attempt,
  all,
  CLOSED,
  epochOf,
  type History,
  isWithin,
  type Sample,
  SLACK,
  successive,
} from './history.ts'

export const RECURRING = ['every', 'cron', 'rrule']

/** Returns the first attempts of the occurrences that the schedule itself produced. */
function regular(h: History): Attempt[] {
  const isExtra = ({ due }: Attempt): boolean =>
    (h.has('first') && due < SLACK) || (h.has('otherwise') && due >= CLOSED[1] && due < CLOSED[1] + 4)
  return h.attempts.filter(each => each.isFirst && !isExtra(each))
}

function keepsPhase(h: History): void {
  if (h.has('from')) return
  const phase = h.has('anchor') ? 3 : 0
  all(
    regular(h),
    'occurrences follow the schedule',
    ({ due }) => (due - phase) % 10 <= (h.has('jitter') ? 4 : 0),
  )
}

function avoidsClosedTime(h: History): void {
  // A recurring task applies its calendars to occurrences, and a one-off task applies them to attempts.
  const closed = [CLOSED[0] + (h.has('jitter') ? 4 : 0), CLOSED[1]] as const
  all(
    h.attempts,
    'nothing runs at closed times',
    ({ due, at }) => !isWithin(h.isRecurring ? due : at, closed),
  )
}

export const SCHEDULE_SAMPLES: Record<string, Sample> = {
  after: {
    task: () => ({ after: '1s' }),
    check: h =>
      all(h.attempts, 'a run waits for its delay', ({ job, at }) =>
        h.calls.some(call => call.job === job && at >= call.at + 0.999),
      ),
  },
  at: {
    task: () => ({ at: epochOf(5) }),
    check: h => all(h.attempts, 'a run waits for its time', ({ at }) => at >= 5),
  },
  every: { task: () => ({ every: '10s' }), check: keepsPhase },
  cron: { task: () => ({ cron: '*/10 * * * * *' }), check: keepsPhase },
  rrule: { task: () => ({ rrule: 'FREQ=MINUTELY;BYSECOND=0,10,20,30,40,50' }), check: keepsPhase },
  anchor: { needs: ['every'], task: () => ({ anchor: epochOf(3) }), check: keepsPhase },
  from: {
    needs: ['every'],
    task: () => ({ from: 'completion' }),
    check: h =>
      all(
        successive(h.attempts, each => each.job),
        'the interval starts at the end of a run',
        ([a, b]) => !b.isFirst || b.due >= a.end + 10 - SLACK,
      ),
  },
  when: {
    task: () => ({ when: { all: ['source'] } }),
    check: h =>
      all(
        regular(h),
        'each run follows its own completion of the dependency',
        ({ job, at }) =>
          regular(h).filter(each => each.job === job && each.at <= at).length <=
          h.mesh.ran('source').filter(each => each.at <= epochOf(at + SLACK)).length,
      ),
  },
  tz: {
    needs: ['cron'],
    task: () => ({ tz: 'Europe/Paris', cron: '*/10 * 2 * * *' }),
    check: h => all([regular(h).length], 'the pattern matches the local hour', count => count > 0),
  },
  dst: {
    needs: ['tz'],
    task: () => ({ dst: { overlap: 'first' } }),
    check: h => all(regular(h), 'the repeated hour has no occurrences', ({ due }) => due < 60),
  },
  start: {
    needs: RECURRING,
    task: () => ({ start: epochOf(20) }),
    check: h => all(regular(h), 'nothing is due before the start', ({ due }) => due >= 20),
  },
  end: {
    needs: RECURRING,
    task: () => ({ end: epochOf(148) }),
    check: h =>
      all(h.attempts, 'nothing is due after the end', ({ due }) => due <= 148 + (h.has('jitter') ? 4 : 0)),
  },
  max: {
    needs: [...RECURRING, 'when'],
    task: () => ({ max: 6 }),
    check: h =>
      all(
        Map.groupBy(
          h.attempts.filter(each => each.isFirst),
          each => each.job,
        ).values(),
        'a task has at most 6 runs',
        runs => runs.length <= 6,
      ),
  },
  jitter: {
    needs: RECURRING,
    task: () => ({ jitter: '4s' }),
    check: h =>
      all(
        successive(regular(h), each => each.job),
        'a task has a fixed offset',
        ([a, b]) => h.has('from') || Math.round((b.due - a.due) * 1000) % 10_000 === 0,
      ),
  },
  first: {
    needs: RECURRING,
    task: () => ({ first: 'now' }),
    check: h =>
      all(
        [h.attempts[0]],
        'the first run is due immediately',
        first => first !== undefined && first.due < SLACK,
      ),
  },
  only: { task: () => ({ only: 'open' }), check: avoidsClosedTime },
  except: { task: () => ({ except: 'closed' }), check: avoidsClosedTime },
  otherwise: {
    needs: ['only', 'except'],
    task: () => ({ otherwise: 'next' }),
    check(h) {
      const atOpening = h.attempts.filter(
        ({ isFirst, due }) => isFirst && due >= CLOSED[1] && due < CLOSED[1] + 9,
      )
      // With an offset, a regular occurrence follows the moved one.
      const most = h.has('jitter', 'anchor') ? 2 : 1
      all(
        Map.groupBy(atOpening, each => each.job).values(),
        'moved occurrences become one run',
        runs => runs.length <= most,
      )
    },
  },
}
