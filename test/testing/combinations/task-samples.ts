/** The options that decide how the runs of a task execute. */

import type { Failure } from '../../../src/index.ts'
import {
  all,
  CRASH,
  DOOMED_JOB,
  epochOf,
  FREEZE,
  type History,
  RETRY_AFTER,
  type Sample,
  SLACK,
  successive,
  taskOf,
} from './history.ts'
import { RECURRING } from './schedule-samples.ts'

/** The samples that may end a run without completing it. */
export const DROPPING = ['startWithin', 'misfire:skip', 'guarantee:at-most-once']
/** The job that needs a label, which no worker has. It is the last one-off job, so it blocks no FIFO queue. */
export const isLabelled = (job: number): boolean => job === 23

/** Returns each failed attempt with its retry. */
export const retries = (h: History) =>
  successive(h.attempts, each => each.run.id).filter(([a]) => a.outcome === 'failed')

function neverOverlaps(h: History): void {
  all(
    successive(h.attempts, each => each.job),
    'the runs of a task do not overlap',
    ([a, b]) => Math.min(a.end, b.end) - b.at < SLACK,
  )
}

function servesLastCall(h: History): void {
  if (h.has(...DROPPING)) return
  const lastCalls = new Map(h.calls.filter(call => call.status !== 'full').map(call => [call.job, call]))
  all(
    lastCalls.values(),
    'the last call is processed last',
    ({ job, edit }) =>
      (h.attempts.findLast(each => each.job === job && each.outcome === 'done')?.edit ?? edit) === edit,
  )
}

/** Checks how many of the occurrences that passed during the pause after the 429 ran afterwards. */
function catchesUp(most: number): Sample['check'] {
  return h => {
    const limited = h.attempts.find(each => each.outcome === 'limited')
    if (limited === undefined) return
    const end = limited.end + RETRY_AFTER
    const stale = h.attempts.filter(
      ({ job, isFirst, due }) => isFirst && job === 0 && due > limited.end && due < end - 3 - SLACK,
    )
    // A dependency is not a schedule, and a calendar makes a one-off task wait.
    if (h.has('when') || (!h.isRecurring && h.has('only', 'except'))) return
    all([stale], `at most ${most} missed occurrences run`, ({ length }) => length <= most)
  }
}

const overlap = (policy: 'skip' | 'queue-one' | 'cancel-old'): Sample => ({
  needs: [...RECURRING, 'when'],
  task: () => ({ overlap: policy }),
  check: neverOverlaps,
})

/** Schedules one more task while the mesh is frozen, so that it can be inspected. */
async function pendingTask(h: History, options: object = {}): Promise<string> {
  void h.mesh.node.freeze({ for: '1m' }).catch(() => undefined)
  await h.mesh.advance(100)
  const job = 100 + h.calls.length
  const task = {
    ...h.optionsOf(job),
    payload: { job, edit: 0 },
    end: undefined,
    startWithin: undefined,
    ...options,
  }
  return (await h.mesh.node.schedule(task)).id
}

/** Adds a run that fails permanently, because most combinations have none. */
export async function reportsEachFailure(h: History): Promise<void> {
  const { node } = h.mesh
  await node.thaw()
  const { onFailure, guarantee } = h.optionsOf(DOOMED_JOB)
  const { id } = await node.schedule({
    name: 'work',
    payload: { job: DOOMED_JOB, edit: 0 },
    onFailure,
    guarantee,
  })
  const reported = (): Failure[] => h.mesh.ran('notify').map(({ payload }) => payload as Failure)
  await h.mesh.until(() => reported().some(({ task }) => task === id), { within: '5m' })
  const hooks = new Map(h.mesh.ran('notify').map(({ task, payload }) => [task, payload as Failure]))
  all(
    Map.groupBy(hooks.values(), ({ run }) => run).values(),
    'a failure has one hook',
    ({ length }) => length === 1,
  )
  for (const { task, run, state } of hooks.values())
    all([await node.runs(task)], 'only a failure has a hook', runs =>
      runs.every(each => each.id !== run || each.state === state),
    )
  for (const { id: task } of h.calls.filter(({ status }) => status !== 'full'))
    all(
      await node.runs(task),
      'each failure has a hook',
      ({ id, state, endedAt }) =>
        !['failed', 'unknown'].includes(state) ||
        (endedAt ?? 0) > h.mesh.now - 1000 ||
        reported().some(({ run }) => run === id),
    )
}

export const TASK_SAMPLES: Record<string, Sample> = {
  id: {
    task: job => ({ id: `job-${job}` }),
    check: h => all(h.attempts, 'a task has the given ID', ({ run, job }) => taskOf(run) === `job-${job}`),
  },
  key: {
    task: job => ({ key: `job-${job}` }),
    check: h =>
      all(
        h.calls,
        'a key prevents duplicates',
        ({ job, edit, status }) =>
          h.has('debounce', 'throttle', 'keyTtl') ||
          edit === 0 ||
          status === 'exists' ||
          h.calls.some(call => call.job === job && call.status === 'full'),
      ),
  },
  keyTtl: {
    needs: ['key'],
    task: () => ({ keyTtl: '20s' }),
    async check(h) {
      if (h.isRecurring) return
      const { status } = await h.mesh.node.schedule({ ...h.optionsOf(14), payload: { job: 14, edit: 1 } })
      const hasCompleted = h.attempts.some(({ job, outcome }) => job === 14 && outcome === 'done')
      all([status], 'a key expires', each => !hasCompleted || each === 'created')
    },
  },
  debounce: {
    needs: ['key', 'id'],
    task: () => ({ debounce: '1s' }),
    check(h) {
      servesLastCall(h)
      neverOverlaps(h)
      all(
        h.attempts,
        'a run is due after a quiet second',
        ({ job, due }) =>
          !h.calls.some(call => call.job === job && call.at < due - SLACK && call.at > due - 1 + SLACK),
      )
    },
  },
  throttle: {
    needs: ['key', 'id'],
    task: () => ({ throttle: '1600ms' }),
    check(h) {
      servesLastCall(h)
      neverOverlaps(h)
      all(
        successive(h.attempts, each => each.job),
        'one run is due per period',
        ([a, b]) => !b.isFirst || b.due - a.due >= 1.599,
      )
    },
  },
  'guarantee:at-most-once': {
    task: () => ({ guarantee: 'at-most-once' }),
    check: h => all(h.attempts, 'a run starts only once', each => each.isFirst),
  },
  'guarantee:exactly-once': {
    task: () => ({ guarantee: 'exactly-once' }),
    check: h =>
      all(
        successive(h.attempts, each => each.run.id),
        'each attempt has a higher fencing token',
        ([a, b]) => (b.run.fence ?? '') > (a.run.fence ?? ''),
      ),
  },
  precision: {
    task: () => ({ precision: 'high' }),
    check: h =>
      all(h.attempts.slice(0, 1), 'an unhindered run starts within 100 ms', ({ at, due }) => at - due <= 0.1),
  },
  priority: {
    task: job => ({ priority: job % 6 >= 4 ? 10 : 0 }),
    check(h) {
      // These options make a run wait for other runs.
      if (h.has('inOrder', 'limit.per:rate', 'limit.per:concurrency')) return
      const firsts = h.attempts.filter(each => each.isFirst)
      const queuedAt = (job: number, due: number): number =>
        Math.max(due, h.calls.find(call => call.job === job)?.at ?? 0)
      const overtaking = firsts.filter(
        low =>
          low.job % 6 < 4 &&
          firsts.some(
            ({ job, due, at }) => job % 6 >= 4 && queuedAt(job, due) < low.at - SLACK && at > low.at + SLACK,
          ),
      )
      all(
        [overtaking],
        'lower priorities get one start in 20',
        ({ length }) => length <= h.mesh.runs.length / 20,
      )
    },
  },
  tenant: {
    task: job => ({ tenant: `shop-${job % 2}` }),
    check: h => all(h.attempts, 'a run has its tenant', ({ run, job }) => run.tenant === `shop-${job % 2}`),
  },
  inOrder: {
    needs: ['tenant'],
    task: () => ({ inOrder: true }),
    check: h =>
      all(
        successive(h.attempts, each => each.run.tenant),
        "a tenant's tasks run sequentially",
        ([a, b]) => b.at >= a.end && (b.job >= a.job || b.edit > 0 || a.edit > 0),
      ),
  },
  meta: {
    task: job => ({ meta: { job: String(job) } }),
    check: h => all(h.attempts, 'a run has its meta', ({ run, job }) => run.meta.job === String(job)),
  },
  label: {
    task: job => ({ label: isLabelled(job) ? 'gpu' : undefined }),
    check: h => all(h.attempts, 'a worker without the label gets no run', ({ job }) => !isLabelled(job)),
  },
  on: {
    task: () => ({ on: 'all' }),
    check: h => all(h.attempts, 'each host runs its own child task', ({ run }) => taskOf(run) !== run.taskId),
  },
  startWithin: {
    task: () => ({ startWithin: '5s' }),
    check: h =>
      all(
        h.attempts,
        'a run starts by its deadline',
        ({ isFirst, at, due }) => !isFirst || at <= due + 5 + SLACK,
      ),
  },
  retry: {
    task: () => ({ retry: { kind: 'fixed', base: '4s', max: 3 } }),
    check: h => all(retries(h), 'a retry waits for its delay', ([a, b]) => b.at >= a.end + 4 - SLACK),
  },
  timeout: {
    task: () => ({ timeout: '20s' }),
    check: h =>
      all(h.attempts, 'an attempt is aborted at its timeout', ({ at, end, outcome }) =>
        outcome === 'aborted' && !h.has('overlap:cancel-old')
          ? Math.abs(end - at - 20) < SLACK
          : outcome === 'running' || end - at < 20 + SLACK,
      ),
  },
  onFailure: { task: () => ({ onFailure: 'notify' }), check: reportsEachFailure },
  'misfire:skip': { task: () => ({ misfire: { kind: 'skip', after: '3s' } }), check: catchesUp(0) },
  'misfire:once': { needs: RECURRING, task: () => ({ misfire: 'once' }), check: catchesUp(1) },
  'misfire:all': {
    needs: RECURRING,
    task: () => ({ misfire: 'all' }),
    check(h) {
      if (h.has('from', 'first', 'startWithin', 'overlap:skip', 'overlap:queue-one', 'overlap:cancel-old'))
        return
      const early = h.attempts
        .filter(({ isFirst, due }) => isFirst && due < FREEZE[1] + 5)
        .toSorted((a, b) => a.due - b.due)
      all(
        successive(early, each => each.job),
        'every occurrence runs',
        ([a, b]) => b.due - a.due < 10 + SLACK,
      )
    },
  },
  'overlap:skip': overlap('skip'),
  'overlap:queue-one': overlap('queue-one'),
  'overlap:cancel-old': overlap('cancel-old'),
  keep: {
    task: () => ({ keep: '90d' }),
    async check(h) {
      const early = h.attempts.filter(({ outcome, end }) => outcome === 'done' && end < CRASH[0] - 10)
      for (const { run } of early.slice(0, 2))
        all([await h.mesh.node.runs(run.taskId)], 'the history outlasts a crash', runs =>
          runs.some(({ id }) => id === run.id),
        )
    },
  },
  tags: {
    task: () => ({ tags: ['mail'] }),
    async check(h) {
      const id = await pendingTask(h)
      all([await Array.fromAsync(h.mesh.node.tasks({ tag: 'mail' }))], 'a tag finds its task', tasks =>
        tasks.some(task => task.id === id),
      )
    },
  },
  doneBy: {
    task: () => ({ doneBy: '06:00 UTC' }),
    async check(h) {
      const forecast = await h.mesh.node.forecast(await pendingTask(h))
      all(
        [forecast],
        'a pending run has the deadline',
        ({ doneBy }) => h.has('when') || ((doneBy ?? 0) - epochOf(301 * 60)) % 86_400_000 === 0,
      )
    },
  },
  // The test mesh executes no commands.
  command: {
    async check(h) {
      const id = await pendingTask(h, { name: undefined, payload: undefined, command: 'true' })
      all(
        [await h.mesh.node.task(id)],
        'a command waits for the built-in handler',
        task => task?.name === 'command',
      )
    },
  },
}
