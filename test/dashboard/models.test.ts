/** Tests the dashboard's view models without a browser. */

import { expect, test } from 'vitest'
import { failingTasks, findIssues } from '../../dashboard/overview/issues.ts'
import { outcomeSummary } from '../../dashboard/overview/outcome-summary.ts'
import { headlineOf } from '../../dashboard/overview/overview-data.ts'
import { RecentRuns } from '../../dashboard/overview/recent-runs.ts'
import { nextOccurrences, segmentsOf, timelineRows } from '../../dashboard/overview/timeline-rows.ts'
import { relativeTimeText, scheduleInWords } from '../../dashboard/parts/format.ts'
import { labelOf } from '../../dashboard/parts/labels.ts'
import { type DisplayedRun, latenessOf, outcomeOf } from '../../dashboard/parts/outcomes.ts'
import { hrefOf, parseRoute } from '../../dashboard/route.ts'
import { runsOfGroup } from '../../dashboard/runs/error-groups.ts'
import { periodOf } from '../../dashboard/runs/periods.ts'
import { describeExplanation, describeRun } from '../../dashboard/runs/run-descriptions.ts'
import { callEach } from '../../dashboard/tasks/bulk.ts'
import { TaskList } from '../../dashboard/tasks/task-list.ts'
import { CarillonError } from '../../src/errors.ts'
import { NO_TASKS, type QueueView, toQueueList } from '../../src/model/task/controls/queues.ts'
import { DEFAULT_POLICY } from '../../src/model/task/policy/policy.ts'
import { nextClockChange } from '../../src/model/task/schedule/clock-changes.ts'
import type { Explanation, RunCount, RunView, StatusView, TaskView } from '../../src/model/task/views.ts'
import type { MeshEvent } from '../../src/model/wire/events.ts'

const MINUTE = 60_000
const NOW = Date.UTC(2026, 9, 24, 12)

function taskOf(id: string, more: Partial<TaskView> = {}): TaskView {
  const schedule = { kind: 'every', everyMs: MINUTE, from: 'phase', anchor: NOW } as const
  const times = { createdAt: NOW, nextAt: NOW + MINUTE, lastAt: NOW, occurrences: 1 }
  return {
    id,
    name: 'work',
    state: 'scheduled',
    schedule,
    policy: DEFAULT_POLICY,
    payload: undefined,
    open: [],
    ...times,
    ...more,
  }
}

function runOf(task: string, at: number, more: Partial<RunView> = {}): RunView {
  const times = { scheduledAt: at, startedAt: at + 5, endedAt: at + 50, retryAt: null }
  return {
    id: `${task}@${at}`,
    task,
    name: 'work',
    state: 'completed',
    manual: false,
    attempt: 1,
    ...times,
    ...more,
  }
}

test('a route round-trips through its URL with special characters in the id and filters', () => {
  const query = { q: 'a&b=c?#/', state: 'dead' }
  expect(parseRoute(hrefOf('tasks', 'a/b~1 %@7', query))).toEqual({ view: 'tasks', id: 'a/b~1 %@7', query })
  expect(parseRoute('')).toEqual({ view: '', id: undefined, query: {} })
  expect(parseRoute('#/tasks/%E0%A4%A').id).toBe('%E0%A4%A')
})

test("lateness depends on the task's precision and excludes retry delays", () => {
  const late = runOf('a', NOW, { startedAt: NOW + 1500 })
  expect(outcomeOf(late)).toBe('late')
  expect(outcomeOf(late, 'low')).toBe('ok')
  expect(latenessOf({ ...late, attempt: 2 })).toBeUndefined()
  expect(latenessOf({ ...late, attempt: 2, latenessMs: 3 })).toBe(3)
})

test('a run in both the history and an event is counted once', () => {
  const recent = new RecentRuns(NOW - 60 * MINUTE)
  const run = runOf('a', NOW)
  const event = {
    type: 'run',
    run: run.id,
    task: 'a',
    name: 'work',
    scheduledAt: NOW,
    attempt: 1,
    node: '',
  } as const
  recent.applyEvents([{ ...event, type: 'start', at: NOW + 5 }])
  recent.applyEvents([{ ...event, state: 'completed', startedAt: NOW + 5, at: NOW + 50 }] as MeshEvent[])
  recent.add([run, runOf('b', NOW, { state: 'failed' })])
  recent.add([run])
  expect(recent.total(NOW + MINUTE)).toMatchObject({ ended: 2, failed: 1, onTime: 1, p50: 5 })
  expect(recent.minutes(NOW + 1000).at(-1)).toMatchObject({ at: NOW, ended: 2, failed: 1 })
})

test('a retry with a new payload is not late while it runs', () => {
  const recent = new RecentRuns(NOW - 60 * MINUTE)
  const scheduledAt = NOW - 30 * MINUTE
  const run = `a~${NOW}@${scheduledAt}`
  recent.applyEvents([
    { type: 'start', run, task: 'a', name: 'work', scheduledAt, attempt: 1, node: '', at: NOW + 5 },
  ])
  expect([...recent.all()]).toMatchObject([{ latenessMs: 5 }])
})

test('a run is shown as waiting until it resumes', () => {
  const recent = new RecentRuns(NOW - 60 * MINUTE)
  const { id: run, scheduledAt } = runOf('a', NOW)
  const event = { run, task: 'a', name: 'work', scheduledAt, attempt: 1, node: '' } as const
  const seen = () =>
    [...recent.all()].map(({ state, startedAt, latenessMs }) => [state, startedAt, latenessMs])
  recent.applyEvents([{ ...event, type: 'start', at: NOW + 5 }])
  recent.applyEvents([{ ...event, type: 'wait', steps: ['approved'], nextAt: null, at: NOW + 50 }])
  expect(seen()).toEqual([['waiting', NOW + 5, 5]])
  recent.applyEvents([{ ...event, type: 'go-on', at: NOW + 9000 }])
  expect(seen()).toEqual([['running', NOW + 5, 5]])
})

test('a busy hour is fully counted, and sampling keeps the runs of rare handlers', () => {
  const recent = new RecentRuns(NOW - 60 * MINUTE)
  const events = Array.from({ length: 10_000 }, (_, i) => {
    const at = NOW + i * 300
    const of = {
      run: `t-${i}`,
      task: `t-${i}`,
      name: i % 100 === 0 ? 'rare' : 'busy',
      scheduledAt: at,
      attempt: 1,
    }
    return { ...of, type: 'run', state: 'completed', startedAt: at, at, node: '' } as MeshEvent
  })
  recent.applyEvents(events)
  const runs = [...recent.all()]
  expect(recent.total(NOW + 50 * MINUTE).ended).toBe(10_000)
  expect(runs.length).toBeLessThanOrEqual(4000)
  expect(runs.filter(({ name }) => name === 'rare')).toHaveLength(100)
  const busy = runs.filter(({ name }) => name === 'busy').map(({ scheduledAt }) => scheduledAt - NOW)
  expect(Math.max(...busy.map((at, i) => at - (busy[i - 1] ?? 0)))).toBeLessThan(MINUTE / 2)
  // The history returns a subset of the same runs.
  recent.add(
    events.slice(5000).map(({ at }, i) => runOf(`t-${i + 5000}`, at, { startedAt: at, endedAt: at })),
  )
  expect(recent.total(NOW + 50 * MINUTE).ended).toBe(10_000)
})

test('the counts of the nodes replace a sample', () => {
  const recent = new RecentRuns(NOW)
  recent.add([runOf('a', NOW), runOf('b', NOW + MINUTE)])
  const minutes = [
    { at: NOW - MINUTE, finished: 13_000, failed: 11_700 },
    { at: NOW, finished: 90, failed: 0 },
  ]
  const counted = { minutes, isWhole: true }
  const now = NOW + MINUTE + 1000
  expect(
    recent
      .minutes(now, counted)
      .slice(-4)
      .map(({ ended }) => ended),
  ).toEqual([0, 13_000, 90, 1])
  expect(recent.total(now, counted)).toMatchObject({ ended: 13_091, failed: 11_700, isWhole: false })
})

test('minutes before the first known run are unknown instead of zero', () => {
  const minutes = new RecentRuns(NOW).minutes(NOW + 2 * MINUTE)
  expect(minutes).toHaveLength(60)
  expect(minutes.filter(({ ended }) => ended === 0)).toHaveLength(3)
  expect(minutes[0]?.ended).toBeNull()
})

test("timeline rows with problems come first, and one-shot tasks share their handler's row", () => {
  const span = { from: NOW - 60 * MINUTE, to: NOW + 60 * MINUTE }
  const once = { schedule: { kind: 'at', at: NOW }, nextAt: null } as const
  const tasks = [
    taskOf('b', { nextAt: NOW + 9 }),
    taskOf('a'),
    taskOf('x-1', { ...once, name: 'mail' }),
    taskOf('x-2', { ...once, name: 'mail' }),
  ]
  const runs: DisplayedRun[] = [
    runOf('x-1', NOW - MINUTE, { name: 'mail', state: 'failed' }),
    runOf('x-2', NOW - MINUTE, { name: 'mail' }),
    runOf('a', NOW - 2 * MINUTE),
  ]
  const lines = timelineRows(tasks, runs, span)
  expect(lines.map(({ name, worst }) => [name, worst])).toEqual([
    ['mail', 'failed'],
    ['b', 'next'],
    ['a', 'ok'],
  ])
  const pieces = segmentsOf(lines[2]!, span, 60, NOW)
  expect(pieces.map(({ outcome, count }) => [outcome, count])).toEqual([
    ['ok', 1],
    ['next', 59],
  ])
})

test('an unfinished run extends to now, even if it started before the visible range', () => {
  const span = { from: NOW - 60 * MINUTE, to: NOW + 60 * MINUTE }
  const open = (task: string, at: number, state: 'running' | 'waiting') =>
    runOf(task, at, { name: 'mail', state, endedAt: null })
  const runs = [
    open('x-1', NOW - 90 * MINUTE, 'waiting'),
    open('x-2', NOW - 5 * MINUTE, 'waiting'),
    open('x-3', NOW - 30 * MINUTE, 'running'),
  ]
  const [line] = timelineRows([], runs, span)
  expect(segmentsOf(line!, span, 60, NOW)).toEqual([
    { from: 0, to: 0.5, outcome: 'waiting', count: 2, isOpen: true },
    { from: 0.25, to: 0.5, outcome: 'running', count: 1, isOpen: true },
  ])
})

test('upcoming occurrences follow the schedule across a daylight saving transition', () => {
  const schedule = {
    kind: 'cron',
    pattern: '0 9 * * *',
    tz: 'Europe/Paris',
    dst: { gap: 'auto', overlap: 'auto' },
  } as const
  const nextAt = Date.UTC(2026, 9, 24, 7)
  const instants = nextOccurrences(taskOf('a', { schedule, nextAt }), Number.POSITIVE_INFINITY, 3)
  expect(instants).toEqual([nextAt, Date.UTC(2026, 9, 25, 8), Date.UTC(2026, 9, 26, 8)])
  expect(nextClockChange('Europe/Paris', nextAt)).toEqual({ at: Date.UTC(2026, 9, 25, 1), byMs: -3_600_000 })
  expect(nextClockChange('UTC', nextAt)).toBeUndefined()
  expect(nextOccurrences(taskOf('a', { state: 'paused' }), NOW + 60 * MINUTE)).toEqual([])
  expect(scheduleInWords(schedule, NOW)).toBe('At 09:00, Europe/Paris')
})

test('each issue lists its reason and its retryable tasks', () => {
  const status = {
    mesh: null,
    now: NOW,
    ready: true,
    withoutWorker: [{ name: 'thumbnail', waiting: 1 }],
  } as unknown as StatusView
  const deadSamples = [taskOf('m-1', { name: 'mail', state: 'dead', errorMessage: '550 no such user' })]
  const all = { ring: null, queues: [{ name: 'mail', dead: 5000 }], deadSamples, failing: [], now: NOW }
  const needs = findIssues({ status, ...all })
  expect(needs.map(({ title }) => title)).toEqual([
    'No worker for thumbnail: 1 run waiting',
    'mail failed permanently: 5,000 tasks',
  ])
  const hang = {
    run: 'backup@1',
    task: 'backup',
    name: 'command',
    label: 'backup',
    recurring: true,
    count: 1,
  }
  const hanging = [{ ...hang, startedAt: NOW - 600_000, usualMs: 40_000, behind: 10 }]
  const [first] = findIssues({ status: { ...status, hanging }, ...all })
  expect(first).toMatchObject({ isBad: true, end: 'backup@1', see: { id: 'backup' } })
  expect(first?.title).toMatch(/^backup has not run since \d\d:\d\d/)
  expect(first?.reason).toMatch(
    /^The current run started 10 min ago \(a run usually takes 40 s\); 10 later occurrences have been blocked/,
  )
  expect(needs[1]).toMatchObject({
    reason: 'For example: 550 no such user',
    retryAll: { name: 'mail', queueState: 'dead' },
  })
  expect(
    findIssues({
      ring: null,
      status: { ...status, withoutWorker: [] },
      queues: [{ name: 'mail', dead: 0 }],
      deadSamples,
      failing: [],
      now: NOW,
    }),
  ).toEqual([])
})

test('failing recurring tasks are grouped by handler and escalate with repeated failures', () => {
  const failed = (id: string, failures: number, more: Partial<TaskView> = {}) =>
    taskOf(id, {
      lastRun: { state: 'failed', endedAt: NOW, failures, ...(id === 'b' && { errorMessage: 'refused' }) },
      ...more,
    })
  const well = taskOf('well', { lastRun: { state: 'completed', endedAt: NOW, failures: 0 } })
  const tasks = [taskOf('new'), well, failed('a', 1), failed('b', 7, { name: 'report' })]
  const held = failed('held', 4, { state: 'paused' })
  expect(failingTasks([...tasks, held]).map(({ id }) => id)).toEqual(['a', 'b'])
  const needs = (failing: readonly TaskView[]) =>
    findIssues({
      status: { mesh: null, now: NOW, ready: true, withoutWorker: [] } as unknown as StatusView,
      ...{ ring: null, queues: [], deadSamples: [], failing, now: NOW },
    }).map(({ title, isBad, reason }) => [title.replace(/ at .*/, ''), isBad, reason])
  expect(needs(failingTasks(tasks))).toEqual([
    ['The last run of a failed', false, 'All attempts have failed.'],
    ['b failed 7 times in a row, most recently', true, 'refused'],
  ])
  expect(needs([failed('a', 1), failed('b', 20)])).toEqual([
    ['The latest runs of 2 tasks failed (handler work)', true, 'refused'],
  ])
})

test('each run state has a description', () => {
  const error = { name: 'Error', message: 'refused' }
  const story = (more: Partial<RunView>) => describeRun(runOf('a', NOW, more), taskOf('a'), NOW + 10_000)
  expect(story({})).toBe('The run started on time and completed after 45ms.')
  expect(story({ attempt: 3 })).toContain('2 earlier attempts failed')
  expect(story({ state: 'failed', error })).toContain('the error is not retryable')
  expect(story({ state: 'retrying', retryAt: NOW + 15_000, error })).toContain('starts in 5s')
  const steps = [{ name: 'approved', kind: 'wait', state: 'waiting', endedAt: null }] as const
  expect(story({ state: 'waiting', steps })).toContain('the message "approved"')
  for (const state of ['queued', 'running', 'missed', 'skipped', 'cancelled', 'unknown'] as const)
    expect(story({ state }).length).toBeGreaterThan(20)
})

test('the task list loads pages lazily and continues a search after an empty page', async () => {
  const all = Array.from({ length: 2300 }, (_, i) => taskOf(`t-${i}`))
  let asked = 0
  const mesh = {
    searchTasks: async ({ text, cursor }: { readonly text?: string; readonly cursor?: string }) =>
      cursor === undefined
        ? { tasks: [], cursor: 'next', scanned: 2000, progress: 0.9 }
        : { tasks: all.filter(({ id }) => id === text), cursor: null, scanned: 300, progress: 1 },
    tasks: async (_: object, limit: number, after = '0') => {
      asked++
      const behind = Number(after) + limit
      return { items: all.slice(Number(after), behind), after: behind < all.length ? String(behind) : null }
    },
  }
  const list = new TaskList(mesh, {}, '', () => undefined)
  await list.fill(600)
  expect([list.rows.length, list.isWhole, asked]).toEqual([1000, false, 1])
  const found = new TaskList(mesh, {}, 't-22', () => undefined)
  await found.fill(1000)
  expect([found.rows.length, found.isWhole, found.seen]).toEqual([1, true, 2300])
  found.put('t-22', null)
  expect(found.rows.some(({ id }) => id === 't-22')).toBe(false)
})

test('a short task list stays sorted by next run as tasks update', async () => {
  const all = [1, 2, 3].map(n => taskOf(`t-${n}`, { nextAt: NOW + n * MINUTE }))
  const list = new TaskList({ tasks: async () => ({ items: all, after: null }) }, {}, '', () => undefined)
  await list.fill(10)
  list.put('t-1', taskOf('t-1', { nextAt: NOW + 150_000 }))
  expect(list.rows.map(({ id }) => id)).toEqual(['t-2', 't-1', 't-3'])
  list.stop()
  list.put('t-1', null)
  expect(list.rows).toHaveLength(3)
})

test('a crontab task is labelled by its command', async () => {
  const id = 'crontab:crontab:00321b06318a9001'
  const line = taskOf(id, { name: 'command', payload: { command: 'backup --all', env: {} } })
  const span = { from: NOW - 60 * MINUTE, to: NOW + 60 * MINUTE }
  expect(timelineRows([line], [], span)[0]).toMatchObject({ name: 'backup --all', task: id })
  const mesh = {
    searchTasks: async () => ({ tasks: [line], cursor: null, scanned: 2, progress: 1 }),
  }
  const list = new TaskList(mesh, {}, 'Backup', () => undefined)
  await list.fill(10)
  expect(list.rows.map(({ label }) => label)).toEqual(['backup --all'])
})

test('a bulk action continues after a rejection and reports it', async () => {
  const call = async (id: string) => {
    if (id === '3') throw new CarillonError('CONFLICT', 'it is paused')
  }
  const ids = Array.from({ length: 20 }, (_, i) => String(i))
  expect(await callEach(ids, call)).toEqual({ done: 19, refused: 1, why: 'it is paused' })
})

test('relative times omit an insignificant second unit', () => {
  expect(
    [250, 5400, 65_000, 45 * MINUTE + 9000, -3 * 3_600_000, 50 * 3_600_000].map(ms =>
      relativeTimeText(NOW + ms, NOW),
    ),
  ).toEqual(['now', 'in 5s', 'in 1m 5s', 'in 45m', '3h ago', 'in 2d'])
})

test('the runs of a group have its status', () => {
  const runs = [503, 404].map(status =>
    runOf(`t${status}`, NOW, { state: 'failed', error: { name: 'Error', message: `HTTP ${status}` } }),
  )
  const group = { error: { name: 'Error', message: 'HTTP …', status: 404 } }
  expect(runsOfGroup(group, runs).map(({ task }) => task)).toEqual(['t404'])
})

test('errors that differ only in numbers belong to one group', () => {
  const failed = (task: string, message: string) =>
    runOf(task, NOW, { state: 'failed', error: { name: 'Error', message } })
  const runs = [failed('a', 'no row 17'), failed('b', 'refused'), failed('c', 'no row 18')]
  const group = { error: { name: 'Error', message: 'no row …' } }
  expect(runsOfGroup(group, runs).map(({ task }) => task)).toEqual(['a', 'c'])
})

test('the summary separates retried runs from unresolved failures', () => {
  const ends = { completed: 90, failed: 5, cancelled: 0, missed: 0, skipped: 0, unknown: 1 }
  const counts = [{ hour: NOW, name: 'work', ...ends }] as RunCount[]
  const group = (key: string, count: number) => ({ key, count })
  const told = (groups: ReturnType<typeof group>[], isWhole = true) => outcomeSummary(counts, groups, isWhole)
  expect(told([group('a', 4), group('b', 2)])).toBe('96 runs finished. 6 failed with 2 different errors.')
  expect(told([group('a', 2)])).toBe('96 runs finished. 2 failed, 4 more were retried or cancelled.')
  expect(told([])).toBe('96 runs finished. 6 failed and were retried or cancelled.')
  // If not all failures were loaded, the number of unresolved failures is unknown.
  expect(told([group('a', 2)], false)).toBe('96 runs finished. 6 failed.')
  expect(outcomeSummary([], [], true)).toBe('nothing ran.')
})

test('the description of a restarted run names the node that lost the first attempt', () => {
  const [lost, other] = ['A', 'B'].map(each => `12D3KooW${each.repeat(44)}`) as [string, string]
  const attempt = { worker: '', latenessMs: 0 }
  const story = describeExplanation(
    {
      at: NOW,
      verdict: 'ran',
      run: runOf('a', NOW, { attempt: 2, node: other, endedAt: NOW + 9000 }),
      attempts: [
        { ...attempt, attempt: 1, node: lost, startedAt: NOW, endedAt: NOW + 3000, end: 'lost' },
        { ...attempt, attempt: 2, node: other, startedAt: NOW + 3000, endedAt: NOW + 9000, end: 'completed' },
      ],
      reasons: [
        { code: 'ran-twice', text: '' },
        {
          code: 'taken-over',
          text: `node ${lost} owned the task at that instant, and node ${other} took it over`,
        },
        { code: 'clock', text: `the clock of node ${other} is 300 ms ahead.` },
      ],
    } as unknown as Explanation,
    taskOf('a'),
    NOW + 10_000,
  )
  expect(story).toContain('Attempt 1 started on time on node AAAAAAAA and was lost after 3s.')
  expect(story).toContain('Attempt 2 started immediately on node BBBBBBBB and completed after 6s.')
  expect(story).toMatch(/The clock of node BBBBBBBB is 300 ms ahead\.$/)
})

test('the "last night" period runs from the previous evening to the morning', () => {
  const at = (day: number, hour: number) => new Date(2026, 11, day, hour).getTime()
  expect(periodOf('night', at(20, 9))).toEqual({ since: at(19, 18), until: at(20, 8) })
  expect(periodOf('night', at(20, 3))).toEqual({ since: at(19, 18), until: undefined })
  expect(periodOf('night', at(20, 22))).toEqual({ since: at(19, 18), until: at(20, 8) })
})

test('the headline has exact counts, and reports no issues only after every check', () => {
  const queuesOf = (counts: Partial<QueueView>, partial = false) =>
    toQueueList({ queues: [{ ...NO_TASKS, ...counts } as QueueView], partial, reasons: [] })
  expect(headlineOf(queuesOf({ dead: 5000, queued: 7 }), undefined, 1, true)).toBe(
    '5,007 tasks, 5,000 dead. 1 issue needs attention.',
  )
  expect(headlineOf(queuesOf({ queued: 7 }), undefined, 0, true)).toBe('7 tasks, no issues.')
  expect(headlineOf(queuesOf({ queued: 7 }), undefined, 0, false)).toBe('7 tasks.')
  expect(headlineOf(queuesOf({}, true), undefined, 0, true)).toBe('0 tasks (partial count).')
})

test('a key or a payload replaces a generated ID', () => {
  const id = `key-${'a'.repeat(40)}`
  expect(labelOf({ id, key: 'cust-5', payload: 1 })).toBe('cust-5')
  expect(labelOf({ id, payload: 0 })).toBe('0')
  expect(labelOf({ id, payload: { text: 'x'.repeat(9999) } })).toHaveLength(120)
  expect(labelOf({ id, payload: undefined })).toBe(id)
  expect(labelOf({ id: 'nightly', payload: 1 })).toBe('nightly')
})

test('the task list drops a task that leaves the selected queue state', async () => {
  const open = [runOf('a', NOW, { state: 'queued' })]
  const tasks = async () => ({ items: [taskOf('a', { open })], after: null })
  const list = new TaskList({ tasks }, { queueState: 'queued' }, '', () => undefined)
  await list.fill(10)
  expect(list.rows.map(({ id }) => id)).toEqual(['a'])
  list.put('a', taskOf('a', { open: [runOf('a', NOW, { state: 'running' })] }))
  expect(list.rows).toEqual([])
})
