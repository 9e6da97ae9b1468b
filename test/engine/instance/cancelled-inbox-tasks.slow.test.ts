import { beforeAll, expect, onTestFinished, test, vi } from 'vitest'
import { RecentResults } from '../../../src/engine/store/history/recent-results.ts'
import { loadModules, onSharedDatabase } from './shared-database.ts'

beforeAll(loadModules)

test.each([
  ['at-least-once', 'continues', 1],
  ['at-least-once', 'is killed', 1],
  ['exactly-once', 'is replaced', 1],
  ['at-least-once', 'is replaced', 2],
])(
  'a stale row does not recreate a cancelled %s task if its scheduler %s (%d schedulers)',
  (guarantee, fate, schedulers) =>
    onSharedDatabase(async db => {
      const web = await db.client()
      await db.sleep(100)
      const ids = []
      for (let payload = 0; payload < 8; payload++)
        ids.push((await web.call(api => api.schedule({ name: 'work', after: '1m', guarantee, payload }))).id)
      const rows = new Map(db.server.inbox)
      expect(rows.size).toBe(8)
      const first = await db.node({ schedulers })
      for (const id of ids.slice(1)) expect(await web.cancel(id)).toBe(true)
      // Later tasks have displaced the results.
      const results = vi.spyOn(RecentResults.prototype, 'find').mockReturnValue(undefined)
      onTestFinished(() => results.mockRestore())
      await db.node({ schedulers })
      await db.sleep(10_000)
      if (fate === 'is killed') first.host.exit()
      if (fate === 'is replaced') await first.host.close(1000)
      await db.sleep(30_000)
      for (const [id, bytes] of rows) db.server.inbox.set(id, bytes)
      await db.sleep(90_000)
      expect([db.ran, db.rowCount]).toEqual([[0], 0])
    }),
)
