import { afterEach, expect, onTestFinished, test, vi } from 'vitest'
import { SearchBudget } from '../../../src/engine/requests/search/budget.ts'
import { ContentMatcher } from '../../../src/engine/requests/search/matcher.ts'
import { RETAINED_SCANS_MAX, SCAN_MATCHES_MAX } from '../../../src/engine/requests/search/tasks.ts'
import { RUN_HISTORY_DEFAULTS, type RunHistoryOptions } from '../../../src/engine/store/history/options.ts'
import type { RunsFilter, TasksFilter } from '../../../src/index.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { searchPages } from '../../../src/model/task/search.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const where = { 'payload.customer': 'cust-5' }
const payload = { customer: 'cust-5' }
let bed: NodeFixture

async function start(past: Partial<RunHistoryOptions> = {}): Promise<void> {
  bed = new NodeFixture({
    store: { ...SHORT_SEGMENTS.store!, ranges: 4, past: { ...RUN_HISTORY_DEFAULTS, ...past } },
  })
  bed.handle('echo', run => run.payload)
  bed.handle('charge', run => {
    if (run.payload.customer === 'cust-5') throw new Error('card declined')
  })
  await bed.start()
}

async function schedule(...tasks: object[]): Promise<void> {
  await bed.done(bed.node.schedule(tasks.map(task => ({ name: 'echo', payload, ...task }))))
  await bed.clock.advanceBy(100)
}

const taskIds = async (filter: TasksFilter) =>
  (await bed.done(listed(bed.node.tasks(filter)))).map(({ id }) => id)
const runTasks = async (filter: RunsFilter) =>
  (await bed.done(listed(bed.node.runs(filter)))).map(({ task }) => task)
const searchRuns = (filter: RunsFilter) => bed.done(bed.node.searchRuns(filter))

afterEach(() => {
  vi.restoreAllMocks()
  return bed.stop()
})

test('a search sees the current state of tasks in memory and on disk, newest first', async () => {
  await start()
  await schedule(...['stored', 'changed', 'cancelled'].map(id => ({ id, after: '1d' })))
  await schedule(...Array.from({ length: 200 }, () => ({ after: '1d', payload: { customer: 'cust-50' } })))
  await bed.away(1000)
  expect((await bed.done(bed.node.status())).tasks.inMemory).toBe(0)
  await schedule({ id: 'new', after: '1d' }, { id: 'changed', after: '1d', payload: 'other' })
  await bed.done(bed.node.cancel('cancelled'))
  expect(await taskIds({ where })).toEqual(['new', 'stored'])
  expect(await taskIds({ text: 'OTHER' })).toEqual(['changed'])
  expect(await taskIds({ where, name: 'charge' })).toEqual([])
  expect(await taskIds({ text: 'cust-5' })).toHaveLength(202)
})

/** Schedules tasks in groups of three that have the same age. Returns their IDs, newest first. */
async function scheduleByAge(groups: number): Promise<string[]> {
  const ids: string[] = []
  for (let group = 0; group < groups; group++) {
    const added = ['a', 'b', 'c'].map(name => `${(group * 7) % groups}-${name}`)
    await schedule(...added.map(id => ({ id, after: '1d' })))
    ids.push(...added)
    if (group === groups / 2) await bed.away(1000)
  }
  return ids.reverse()
}

async function pagesOf(limit: number, from?: string | null) {
  const search = (cursor = from ?? undefined) => bed.node.searchTasks({ where, limit, cursor })
  const pages = await bed.done(listed(searchPages(search)))
  return {
    ids: pages.flatMap(({ tasks }) => tasks.map(({ id }) => id)),
    scans: pages.filter(({ scanned }) => scanned > 0).length,
  }
}

test('tasks come newest first across pages, from one scan', async () => {
  await start()
  const ids = await scheduleByAge(10)
  expect(await pagesOf(4)).toEqual({ ids, scans: 1 })
})

test('a search with more matches than a scan notes continues with further scans', async () => {
  const defaults = { ...SCAN_MATCHES_MAX }
  onTestFinished(() => void Object.assign(SCAN_MATCHES_MAX, defaults))
  Object.assign(SCAN_MATCHES_MAX, { first: 5, later: 11 })
  await start()
  const ids = await scheduleByAge(10)
  expect(await pagesOf(4)).toEqual({ ids, scans: 4 })
})

test('a search skips old generated IDs without losing them, and a replaced task keeps its place', async () => {
  const defaults = { ...SCAN_MATCHES_MAX }
  onTestFinished(() => void Object.assign(SCAN_MATCHES_MAX, defaults))
  Object.assign(SCAN_MATCHES_MAX, { first: 3, later: 50 })
  await start()
  const ids: string[] = []
  for (let n = 0; n < 40; n++) {
    const [task] = await bed.done(bed.node.schedule([{ name: 'echo', payload, after: '1d' }]))
    ids.unshift(task.id)
    await bed.clock.advanceBy(200)
  }
  await schedule({ id: ids.at(-1), after: '2d' })
  await bed.away(1000)
  const examined = vi.spyOn(ContentMatcher.prototype, 'mayMatch')
  const { tasks } = await bed.done(bed.node.searchTasks({ where, limit: 1 }))
  expect(tasks.map(({ id }) => id)).toEqual(ids.slice(0, 1))
  // A call with one argument tests an index entry.
  expect(examined.mock.calls.filter(call => call.length === 1).length).toBeLessThan(40)
  expect((await pagesOf(2)).ids).toEqual(ids)
})

test.each([
  ['a restart', () => bed.away(1000)],
  ['its scan has expired', () => bed.clock.advanceBy(61_000)],
])('a cursor continues after %s', async (_, wait) => {
  await start()
  const ids = await scheduleByAge(10)
  const { cursor } = await bed.done(bed.node.searchTasks({ where, limit: 4 }))
  // The index still has the older copy of this task.
  await schedule({ id: 'late', after: '1d' }, { id: ids.at(-1), after: '2d' })
  await wait()
  expect(await pagesOf(4, cursor)).toEqual({ ids: ids.slice(4, -1), scans: 1 })
})

test('a later page omits the tasks that no longer match, and keeps a replaced task in its place', async () => {
  await start()
  const ids = await scheduleByAge(4)
  const { cursor } = await bed.done(bed.node.searchTasks({ where, limit: 2 }))
  await bed.done(bed.node.cancel(ids[2] as string))
  await schedule({ id: ids[3], after: '1d', payload: 'other' }, { id: ids[5], after: '2d' })
  expect(await pagesOf(2, cursor)).toEqual({ ids: ids.slice(4), scans: 0 })
})

test('too many long searches are rejected until an earlier one is idle', async () => {
  await start()
  const search = () => bed.node.searchTasks({ where, limit: 1 })
  await scheduleByAge(2)
  await bed.done(Promise.all(Array.from({ length: 2 * RETAINED_SCANS_MAX }, search)))
  vi.spyOn(SearchBudget.prototype, 'isSpent', 'get').mockReturnValue(true)
  await bed.done(Promise.all(Array.from({ length: RETAINED_SCANS_MAX }, search)))
  await expect(bed.done(search())).rejects.toMatchObject({ code: 'TOO_MANY' })
  await bed.clock.advanceBy(5000)
  expect((await pagesOf(100)).ids).toHaveLength(6)
})

test('a search covers a range that needs several reads', async () => {
  await start()
  const task = { after: '1d', payload: { ...payload, text: 'x'.repeat(200_000) } }
  const ids = Array.from({ length: 200 }, (_, i) => `t-${i}`)
    .filter(id => rangeOf(id, 4) === 0)
    .slice(0, 26)
    .sort()
  await schedule(...ids.map(id => ({ ...task, id })))
  await bed.away(1000)
  expect(await taskIds({ text: ids.at(-1) })).toEqual([ids.at(-1)])
  expect((await taskIds({ where })).sort()).toEqual(ids)
})

test('tasks and runs are found by meta, result, error and key', async () => {
  await start()
  await schedule({ id: 'done', meta: { request: 'r-1' } })
  await schedule({ id: 'dead', name: 'charge', retry: { max: 1 } }, { key: 'invoice 7', payload: 1 })
  for (const _ of ['in memory', 'on disk']) {
    expect(await runTasks({ where })).toEqual(['dead', 'done'])
    expect(await runTasks({ where: { 'meta.request': 'r-1', 'result.customer': 'cust-5' } })).toEqual([
      'done',
    ])
    expect(await taskIds({ where: { 'result.customer': 'cust-5' }, state: 'completed' })).toEqual(['done'])
    for (const find of [runTasks, taskIds]) {
      expect(await find({ where: { 'error.message': 'card declined' } })).toEqual(['dead'])
      expect(await find({ text: 'invoice 7' })).toEqual([expect.stringMatching(/^key-/)])
    }
    expect(await runTasks({ text: 'VOICE' })).toHaveLength(1)
    expect(await taskIds({ text: 'VOICE', state: 'completed' })).toHaveLength(1)
    await bed.away(1000)
  }
})

test('a search does not reveal the secret in an alert setting', async () => {
  await start()
  await bed.done(bed.node.alerts.set('ops', { command: 'true --token=hunter2', on: ['clock'] }))
  for (const _ of ['in memory', 'on disk']) {
    for (const state of [undefined, 'paused'] as const) {
      const search = (text: string) => bed.done(bed.node.searchTasks({ text, state, limit: 1 }))
      expect(await search('hunter2')).toEqual(await search('hunter3'))
    }
    expect(await runTasks({ text: 'hunter2' })).toEqual([])
    await bed.away(1000)
  }
})

test('a run that was retried with a new payload is found by that payload', async () => {
  await start()
  await schedule({ id: 'a', name: 'charge', retry: { max: 1 } })
  await bed.done(bed.node.retry('a', { payload: { customer: 'cust-6' } }))
  await bed.clock.advanceBy(100)
  expect((await searchRuns({ text: 'cust-' })).runs).toMatchObject([
    { state: 'completed', payload: { customer: 'cust-6' } },
    { state: 'failed', payload },
  ])
})

test.each([{ every: '1h' }, { after: '1h' }])(
  'a run does not take the payload of a later definition %j',
  async when => {
    await start()
    bed.handle('slow', () => bed.sleep(5000))
    await schedule({ id: 'a', name: 'slow', ...when })
    await bed.done(bed.node.trigger('a'))
    await bed.clock.advanceBy(1000)
    await schedule({ id: 'a', name: 'slow', ...when, payload: 'other' })
    await bed.clock.advanceBy(6000)
    expect(await searchRuns({ text: 'other' })).toMatchObject({ runs: [], omitted: ['slow'] })
    await bed.done(bed.node.trigger('a'))
    await bed.clock.advanceBy(6000)
    expect(await runTasks({ text: 'other' })).toEqual(['a'])
  },
)

test('a search that runs out of time reports its progress and continues without gaps', async () => {
  await start()
  await schedule(...Array.from({ length: 30 }, () => ({ after: '1d' })))
  for (const id of ['a', 'b']) await schedule({ id })
  vi.spyOn(SearchBudget.prototype, 'isSpent', 'get').mockReturnValue(true)
  const pages = await bed.done(listed(searchPages(cursor => bed.node.searchTasks({ where, cursor }))))
  expect(pages.map(({ progress }) => progress)).toEqual([0.25, 0.5, 0.75, 1])
  expect(pages.flatMap(({ tasks }) => tasks)).toHaveLength(30)
  const { runs, cursor, searchedTo } = await searchRuns({ where })
  expect(runs).toMatchObject([{ task: 'b', endedAt: searchedTo }])
  expect(await runTasks({ where, cursor: cursor as string })).toEqual(['a'])
})

test.each([
  [21, ['fits']],
  [0, []],
])(
  'with a payload limit of %i bytes, the search reports runs that it could not check',
  async (payloadBytesMax, found) => {
    await start({ payloadBytesMax })
    bed.handle('large', () => 'x'.repeat(5000))
    await schedule({ id: 'fits' }, { payload: { ...payload, n: 1 } }, { name: 'large', payload: undefined })
    expect(await searchRuns({ where })).toMatchObject({
      runs: found.map(task => ({ task })),
      omitted: ['echo'],
    })
    expect(await searchRuns({ where: { result: 'x' } })).toMatchObject({ omitted: ['large'] })
    expect(await searchRuns({ where: { 'meta.a': 'x' } })).toMatchObject({ omitted: [] })
  },
)

test('the search names the handlers whose history is a sample in the searched period', async () => {
  await start({ hourMax: 2, minuteMax: 0 })
  await schedule({}, {})
  expect((await searchRuns({ where })).sampled).toEqual([])
  await schedule({}, {}, {}, {})
  // The history has every run with a result for an hour.
  expect((await searchRuns({ where, since: '1s' })).sampled).toEqual([])
  bed.node.handle('silent', () => undefined)
  await schedule({ name: 'silent' }, { name: 'silent' }, { name: 'silent' })
  expect((await searchRuns({ where, since: '1s' })).sampled).toEqual(['silent'])
  await bed.away(3 * 3_600_000)
  await bed.clock.advanceBy(61_000)
  expect((await searchRuns({ where })).sampled).toEqual(['echo', 'silent'])
  for (const filter of [{ since: '1h' }, { state: 'failed' }, { name: 'charge' }] as const)
    expect((await searchRuns({ where, ...filter })).sampled).toEqual([])
})
