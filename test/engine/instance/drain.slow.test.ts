import { beforeAll, expect, test } from 'vitest'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { loadModules, type Member, onSharedDatabase, type SharedDatabase } from './shared-database.ts'

beforeAll(loadModules)

const TWO_SCHEDULERS = { schedulers: 2 }
/** Enough tasks to cover all ranges. */
const IDS = Array.from({ length: 16 }, (_, i) => `task-${i}`)

const drain = (node: Member) => node.call(api => (api as LocalNode).drain())

async function twoSchedulers(db: SharedDatabase): Promise<[Member, Member]> {
  const nodes: [Member, Member] = [await db.node(TWO_SCHEDULERS), await db.node(TWO_SCHEDULERS)]
  await db.sleep(2000)
  return nodes
}

test.each([0, 1].flatMap(slot => [0, 100, 200, 300, 500, 800].map(ms => [slot + 1, ms])))(
  'the next instance serves slot %i if its scheduler closed %i ms into a drain',
  (slot, ms) =>
    onSharedDatabase(async db => {
      const nodes = await twoSchedulers(db)
      const leaver = nodes[slot - 1] as Member
      for (const id of IDS) await leaver.schedule({ id, name: 'work', after: '1d' })
      await drain(leaver)
      await db.sleep(ms)
      await leaver.host.close(60_000)
      const next = await db.node(TWO_SCHEDULERS)
      for (const id of IDS) expect(await next.task(id)).toMatchObject({ id })
      await db.sleep(5000)
      const { stores = [] } = next.host.instance?.engine?.mesh?.membership.view ?? {}
      expect(stores.map(({ state }) => state)).toEqual(['live', 'live'])
    }),
)
