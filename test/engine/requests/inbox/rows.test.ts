import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../sim/seeded-random.ts'
import { orderedRowsOf, PAGE_ROWS } from '../../../../src/engine/requests/inbox/rows.ts'
import { IdGenerator } from '../../../../src/lib/id-generator.ts'

const PREFIX = 'calls_'
const BEGAN_AT = 1_800_000_000_000

/** Each writer inserts its next row only after its previous row has committed. Rows commit between the pages. */
function busyTable(seed: number) {
  const random = new SeededRandom(`rows ${seed}`)
  let now = BEGAN_AT - 1000
  const committed: string[] = []
  const writers = [-50, 0, 0, 50].map(skewMs => {
    const ids = new IdGenerator(random.bytes(8), () => now + skewMs)
    return { ids, rows: [] as string[], inFlight: PREFIX + ids.next() }
  })
  const commitOne = (): void => {
    const writer = writers[Math.floor(random.float() * writers.length)]
    now += 5
    committed.push(writer.inFlight)
    writer.rows.push(writer.inFlight)
    writer.inFlight = PREFIX + writer.ids.next()
  }
  while (now < BEGAN_AT) commitOne()
  const page = async (after: string, max: number) => {
    for (let i = 0; i < PAGE_ROWS / 8; i++) commitOne()
    if (committed.length > 10_000) throw new Error('the listing does not end')
    return committed
      .filter(id => id > after)
      .sort()
      .slice(0, max)
      .map(id => ({ id, bytes: new Uint8Array() }))
  }
  return { page, writers, committed }
}

test('an ordered listing ends under steady traffic, and skips no earlier row of any writer', async () => {
  for (let seed = 0; seed < 50; seed++) {
    const { page, writers, committed } = busyTable(seed)
    const before = [...committed]
    const listed: string[] = []
    for await (const { id } of orderedRowsOf({ page, prefix: PREFIX }, BEGAN_AT)) listed.push(id)
    expect(before.filter(id => !listed.includes(id))).toEqual([])
    for (const { rows } of writers) {
      const own = listed.filter(id => rows.includes(id))
      expect(own, `seed ${seed}`).toEqual(rows.slice(0, own.length))
    }
  }
})

test('a page that the database has ended at 1 MiB does not end the listing, even if the clock of its writer is ahead', async () => {
  const ids = new IdGenerator(new Uint8Array(8), () => BEGAN_AT + 60_000)
  const rows = Array.from({ length: 30 }, () => ({
    id: PREFIX + ids.next(),
    bytes: new Uint8Array(100 * 1024),
  }))
  const page = async (after: string) => rows.filter(({ id }) => id > after).slice(0, 11)
  expect(await Array.fromAsync(orderedRowsOf({ page, prefix: PREFIX }, BEGAN_AT))).toHaveLength(30)
})
