/** The options of a handler and its limits. */

import {
  type Attempt,
  all,
  concurrentWith,
  type History,
  type Payload,
  type Sample,
  SLACK,
} from './history.ts'
import { reportsEachFailure, retries } from './task-samples.ts'

const costOf = ({ job }: Payload): number => 1 + (job % 2)
const byTenant = (h: History): Attempt[][] => [...Map.groupBy(h.attempts, each => each.run.tenant).values()]

function keepsRate(
  attempts: readonly Attempt[],
  max: number,
  seconds: number,
  cost = (_: Payload) => 1,
): void {
  const usedFrom = (from: number): number =>
    attempts.reduce(
      (sum, each) => sum + (each.at >= from && each.at < from + seconds - 0.01 ? cost(each) : 0),
      0,
    )
  all(attempts, `the rate is ${max} in ${seconds} s`, ({ at }) => usedFrom(at) <= max)
}

function keepsConcurrency(attempts: readonly Attempt[], max: number): void {
  all(attempts, `at most ${max} runs execute together`, each => concurrentWith(attempts, each).length <= max)
}

export const HANDLER_SAMPLES: Record<string, Sample> = {
  concurrency: {
    handler: { concurrency: 2 },
    check: h =>
      all(
        h.attempts,
        'at most 2 calls execute together',
        each => new Set(concurrentWith(h.attempts, each).map(({ batch }) => batch)).size <= 2,
      ),
  },
  'limit.concurrency': { limits: [{ concurrency: 3 }], check: h => keepsConcurrency(h.attempts, 3) },
  'limit.rate:burst': { limits: [{ rate: '2/s' }], check: h => keepsRate(h.attempts, 2, 1) },
  'limit.rate:quota': { limits: [{ rate: '5/8s' }], check: h => keepsRate(h.attempts, 5, 8) },
  'limit.cost:fixed': {
    limits: [{ rate: '9/5s', cost: 2 }],
    check: h => keepsRate(h.attempts, 9, 5, () => 2),
  },
  'limit.cost:function': {
    limits: [{ rate: '6/6s', cost: costOf }],
    check: h => keepsRate(h.attempts, 6, 6, costOf),
  },
  'limit.name': { limits: [{ name: 'partner', rate: '4/4s' }], check: h => keepsRate(h.attempts, 4, 4) },
  'limit.per:rate': {
    needs: ['tenant'],
    limits: [{ rate: '2/4s', per: 'tenant' }],
    check(h) {
      for (const attempts of byTenant(h)) keepsRate(attempts, 2, 4)
    },
  },
  'limit.per:concurrency': {
    needs: ['tenant'],
    limits: [{ concurrency: 1, per: 'tenant' }],
    check(h) {
      for (const attempts of byTenant(h)) keepsConcurrency(attempts, 1)
    },
  },
  'limit.waiting': {
    limits: [{ waiting: 3 }],
    check: h =>
      all(
        h.calls,
        'a rejected call never runs',
        ({ job, edit, status }) =>
          status !== 'full' || !h.attempts.some(each => each.job === job && each.edit === edit),
      ),
  },
  backoff: {
    handler: { backoff: () => 6000 },
    check: h => all(retries(h), 'a retry waits for the backoff', ([a, b]) => b.at >= a.end + 6 - SLACK),
  },
  circuitBreaker: {
    handler: { circuitBreaker: true },
    check: h =>
      all(h.breakerOpenAt, 'the breaker opens only if most attempts fail', at => {
        const ended = h.attempts
          .filter(({ end, outcome }) => end <= at && outcome !== 'limited')
          .sort((a, b) => a.end - b.end)
        const windows = ended.map((_, i) => ended.slice(Math.max(0, i - 19), i + 1)).slice(9)
        // A workflow can also time out while it waits to resume, which the handler does not see.
        return (
          (h.has('timeout') && h.has('workflow')) ||
          windows.some(window => 2 * window.filter(each => each.outcome !== 'done').length > window.length)
        )
      }),
  },
  'onFailure:handler': { handler: { onFailure: 'notify' }, check: reportsEachFailure },
  version: {
    handler: { version: 3 },
    check: h => all(h.attempts, 'a run has the version of its handler', ({ run }) => run.version === 3),
  },
  payload: {
    handler: {
      payload: {
        '~standard': {
          version: 1,
          vendor: 'test',
          validate: value => ({ value: { ...Object(value), isParsed: true } }),
        },
      },
    },
    check: h =>
      all(h.attempts, 'the handler receives the parsed payload', ({ isParsed }) => isParsed === true),
  },
  batch: {
    handler: { batch: 3 },
    check: h => all(h.attempts, 'a batch has at most 3 runs', ({ batch }) => batch.length <= 3),
  },
  capture: {
    handler: { capture: 'console' },
    async check(h) {
      const last = h.attempts.findLast(each => each.outcome === 'done')
      // A line of a batch belongs to no single run.
      if (last === undefined || h.has('batch')) return
      all([await h.mesh.node.logs(last.run.taskId)], 'console output is in the log', lines =>
        lines.some(({ line }) => line === 'working'),
      )
    },
  },
  broadcast: {
    handler: { broadcast: true },
    async check(h) {
      await h.mesh.node.thaw()
      await h.mesh.node.broadcast({ name: 'work', payload: { job: 99, edit: 0 } })
      await h.mesh.until(() => h.attempts.some(({ job }) => job === 99), { within: '5m' })
    },
  },
  // A workflow is not an option, but it changes what an attempt is.
  workflow: {
    check: h =>
      all(Map.groupBy(h.steps, id => id).values(), 'a step executes once', ({ length }) => length === 1),
  },
}
