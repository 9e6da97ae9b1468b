import { beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { DatabaseStore } from '../../../src/adapters/stores/databases/database-store.ts'
import { loadModules, type Member, onSharedDatabase, type SharedDatabase } from './shared-database.ts'

const MIB = 2 ** 20

beforeAll(loadModules)

function makeSpaceScarce(): void {
  const space = vi.spyOn(DatabaseStore.prototype, 'space')
  space.mockResolvedValue({ freeBytes: 30 * MIB, totalBytes: 64 * MIB })
  onTestFinished(() => space.mockRestore())
}

/** Returns the tasks that have a record in the database. */
function stored(db: SharedDatabase, ids: readonly string[]): string[] {
  const keys = [...db.server.slots.keys()].flatMap(slot =>
    db.server.entriesOf(slot).snapshot().ascending('t', 'u', 1000),
  )

  return ids.filter(id => keys.some(([key]) => key.endsWith(id)))
}

async function scheduleAll(web: Member, tasks: readonly object[]): Promise<string[]> {
  const ids: string[] = []
  for (const task of tasks) ids.push((await web.call(api => api.schedule({ name: 'work', ...task }))).id)
  return ids
}

test.each([1, 2])('only the ended tasks from the inbox yield their space (%d schedulers)', schedulers =>
  onSharedDatabase(async db => {
    const web = await db.client()
    await db.sleep(100)
    const ended = await scheduleAll(web, [{}, {}, {}, { guarantee: 'exactly-once' }])
    const kept = await scheduleAll(web, [{ after: '7d' }, { name: 'fail', retry: false }])
    const handlers = { work: () => 'result', fail: () => Promise.reject(new Error('failed')) }
    for (let i = 0; i < schedulers; i++) await db.node({ schedulers, handlers })
    await db.sleep(600_000)
    makeSpaceScarce()
    await db.sleep(30_000)
    expect(stored(db, [...ended, ...kept])).toEqual([...ended, ...kept])
    await db.sleep(90_000)
    expect(stored(db, [...ended, ...kept])).toEqual(kept)
  }),
)

test('a task whose row cannot be deleted keeps its record in a full database, and runs once', () =>
  onSharedDatabase(async db => {
    const web = await db.client()
    await db.sleep(100)
    const ids = await scheduleAll(web, [{ payload: 0 }, { payload: 1 }])
    const { inbox } = db.server
    const deletion = vi.spyOn(inbox, 'delete')
    deletion.mockImplementation(id => id !== ids[0] && Map.prototype.delete.call(inbox, id))
    await db.node()
    await db.sleep(10_000)
    makeSpaceScarce()
    await db.sleep(300_000)
    expect([db.ran, stored(db, ids)]).toEqual([[0, 1], [ids[0]]])
  }))

test('a task in a row of deferred calls keeps its record too', () =>
  onSharedDatabase(async db => {
    const web = await db.client({ defers: true })
    await db.sleep(100)
    const tasks = [{ name: 'work', id: 'named' }, { name: 'work' }]
    const [, { id }] = await web.call(api => api.schedule(tasks))
    vi.spyOn(db.server.inbox, 'delete').mockReturnValue(false)
    await db.node()
    await db.sleep(10_000)
    makeSpaceScarce()
    await db.sleep(300_000)
    expect([db.ran.length, stored(db, [id])]).toEqual([2, [id]])
  }))
