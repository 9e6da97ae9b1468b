/** Changes one option of generated tasks. Everything else must be equal afterwards, and again after a restart. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import type { Run, TaskChanges, TaskOptions, TaskView } from '../../../src/index.ts'
import { createTestMesh } from '../../../testing/index.ts'

const START = Date.parse('2030-01-07T00:00:30Z')
const DAY = 86_400_000

const OPTIONS = fc.record(
  {
    payload: fc.constantFrom<unknown>({ a: [1, 'é'] }, 'text', null),
    tenant: fc.constant('Acme, Inc.'),
    meta: fc.constant({ request: 'r-1', taskKey: '"' }),
    tags: fc.constant(['Acme, Inc.', 'x']),
    priority: fc.integer({ min: -100, max: 100 }),
    precision: fc.constantFrom('high', 'low'),
    guarantee: fc.constant('exactly-once'),
    retry: fc.constantFrom<unknown>(
      5,
      false,
      { max: 3, jitter: false },
      { kind: 'fixed', base: '3s', jitter: true },
    ),
    timeout: fc.constant('90s'),
    onFailure: fc.constantFrom<unknown>('job', false),
    misfire: fc.constant({ kind: 'all', max: 7, after: '5m' }),
    keep: fc.constant({ age: '3d', runs: 9 }),
    startWithin: fc.constant('1h'),
    doneBy: fc.constantFrom('06:00', '06:00 Asia/Tokyo'),
    label: fc.constant('gpu'),
  },
  { requiredKeys: [] },
)

const RECURRING = { end: START + 400 * DAY + 123, max: 50, jitter: '10m', overlap: 'skip' } as const
const KINDS = {
  plain: { after: '30d' },
  named: { id: 'named', at: START + 30 * DAY + 7, except: 'holidays', tz: 'Asia/Tokyo' },
  keyed: { key: 'a "key"', keyTtl: '3d', after: '30d' },
  debounced: { key: 'k', debounce: { wait: '30d', max: '60d' } },
  everywhere: { after: '30d', on: 'all' },
  child: { after: '30d' },
  interval: { every: '9d', anchor: START - DAY + 5, ...RECURRING },
  keyedCron: { key: 'k', cron: '* 9 20 * *', tz: 'Europe/Paris', except: 'holidays', ...RECURRING },
  rule: {
    id: 'rule',
    rrule: 'FREQ=MONTHLY;BYMONTHDAY=20;BYHOUR=9',
    tz: 'Asia/Tokyo',
    ...RECURRING,
    jitter: 'auto',
  },
} satisfies Record<string, Partial<TaskOptions>>

/** A change, the path of the field in the view, and that field's new value. */
type Change = readonly [TaskChanges, string, unknown]

const ANY_TASK: Change[] = [
  [{ payload: { b: 2 } }, 'payload', { b: 2 }],
  [{ payload: null }, 'payload', undefined],
  [{ meta: { added: 'v' } }, 'meta.added', 'v'],
  [{ tags: ['new'] }, 'policy.tags', ['new']],
  [{ priority: 7 }, 'policy.priority', 7],
  [{ priority: null }, 'policy.priority', 0],
  [{ precision: 'normal' }, 'policy.precision', 'normal'],
  [{ retry: 9 }, 'policy.retry.max', 9],
  [{ retry: { maxDelay: '2h' } }, 'policy.retry.maxDelayMs', 7_200_000],
  [{ timeout: '5s' }, 'policy.timeoutMs', 5000],
  [{ timeout: null }, 'policy.timeoutMs', 0],
  [{ onFailure: 'other' }, 'policy.onFailure', 'other'],
  [{ misfire: 'skip' }, 'policy.misfire.kind', 'skip'],
  [{ keep: '1d' }, 'policy.keep.ageMs', DAY],
  [{ startWithin: null }, 'policy.startWithinMs', undefined],
  [{ doneBy: '07:00 UTC' }, 'policy.doneBy', '07:00 UTC'],
  [{ label: 'other' }, 'policy.label', 'other'],
]
const ONE_OFF: Change[] = [[{ at: START + 40 * DAY }, 'schedule.at', START + 40 * DAY]]
const ANY_RECURRING: Change[] = [
  [{ max: 60 }, 'schedule.max', 60],
  [{ end: START + 500 * DAY }, 'schedule.end', START + 500 * DAY],
  [{ overlap: 'queue-one' }, 'policy.overlap', 'queue-one'],
]
const BY_KIND: Partial<Record<keyof typeof KINDS, Change[]>> = {
  interval: [...ANY_RECURRING, [{ every: '11d' }, 'schedule.everyMs', 11 * DAY]],
  keyedCron: [...ANY_RECURRING, [{ cron: '* 8 21 * *' }, 'schedule.pattern', '* 8 21 * *']],
  rule: ANY_RECURRING,
}

/** Returns the view with one field replaced, and without the fields that follow from that field. */
function comparable(task: TaskView | null, [, path, value]: Change, isExpected: boolean): object {
  const { version: _, ...copy } = structuredClone(task) as TaskView
  const names = path.split('.')
  const parent = names
    .slice(0, -1)
    .reduce((object, name) => (object[name] ??= {}), copy as Record<string, never>)
  if (isExpected) Object.assign(parent, { [names.at(-1) as string]: value })
  if (path.startsWith('policy.retry')) Object.assign(copy.policy, { ownRetry: undefined })
  const movesRuns = /^schedule\.(at|everyMs|pattern)$/.test(path)
  return { ...copy, ...(names[0] === 'schedule' && { rescheduledAt: 0 }), ...(movesRuns && { nextAt: 0 }) }
}

test.each(Object.keys(KINDS) as Array<keyof typeof KINDS>)(
  'an update of a %s task changes one field',
  async kind => {
    const change = fc.oneof(fc.constantFrom(...ANY_TASK), fc.constantFrom(...(BY_KIND[kind] ?? ONE_OFF)))
    const property = fc.asyncProperty(
      OPTIONS,
      fc.array(change, { minLength: 1, maxLength: 6 }),
      async (more, changes) => {
        const options = { name: 'job', ...more, ...KINDS[kind] } as TaskOptions
        await using mesh = await createTestMesh({
          startAt: START,
          handlers: { job: () => undefined, parent: (run: Run) => run.all([options as never]) },
        })
        await mesh.node.calendars.set('holidays', { dates: ['2030-12-25'] })
        let { id } = await mesh.node.schedule(kind === 'child' ? { name: 'parent' } : (options as never))
        await mesh.advance('1m')
        if (kind === 'child') id = (await mesh.node.task(id))?.open[0]?.steps?.[0]?.tasks?.open[0] as string
        let before = await mesh.node.task(id)
        for (const each of changes) {
          const { version } = await mesh.node.update(id, each[0], { ifUnchanged: before?.version })
          const after = await mesh.node.task(id)
          expect(comparable(after, each, false)).toEqual(comparable(before, each, true))
          expect(after?.version).toBe(version)
          before = after
        }
        mesh.crash(0, { powerCut: true })
        await mesh.restart(0)
        await mesh.advance('1m')
        expect(await mesh.node.task(id)).toEqual(before)
        expect(mesh.ran('job')).toEqual([])
      },
    )
    await fc.assert(property, { numRuns: 15 })
  },
)
