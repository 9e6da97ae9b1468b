import { expect, onTestFinished, test } from 'vitest'
import { OUTBOX_CALL_META_KEY } from '../../../src/model/task/policy/meta.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../../node/fixture.ts'
import { MeshFixture } from '../mesh/fixture.ts'

const HOUR_MS = 3_600_000
const GUARANTEES = ['at-least-once', 'exactly-once']

const rowOf = (payload: string, guarantee = 'at-least-once') => ({
  ...{ name: 'mail', key: 'a', debounce: '1s', payload, guarantee },
  meta: { user: 'ann', [OUTBOX_CALL_META_KEY]: payload },
})

test.each([{}, SHORT_SEGMENTS])(
  'a node remembers an outbox call for a day, also after a crash (%#)',
  async options => {
    const bed = new NodeFixture(options)
    const ran = []
    bed.handle('mail', run => void ran.push([run.payload, run.meta]))
    await bed.start()
    const relay = async () => {
      await bed.done(bed.node.schedule([rowOf('first'), rowOf('second')]))
      await bed.clock.advanceBy(5000)
    }
    await relay()
    bed.crash()
    await bed.clock.advanceBy(23 * HOUR_MS)
    await bed.start()
    await relay()
    expect(ran).toEqual([['second', { user: 'ann' }]])
    expect(await bed.done(listed(bed.node.tasks()))).toEqual([])
    expect([...(await bed.done(bed.node.queues()))].filter(({ name }) => name !== 'mail')).toEqual([])
    await bed.away(2 * HOUR_MS)
    await bed.clock.advanceBy(5000)
    expect((await bed.done(bed.engine.storage.store.page(undefined, 10))).records).toEqual([])
    await relay()
    expect(ran).toHaveLength(2)
  },
)

test.each(GUARANTEES)(
  'a new owner knows an %s outbox call, and every replica forgets it',
  async guarantee => {
    const bed = new MeshFixture(3, { routed: true, segmentChangesMax: 4 })
    onTestFinished(() => bed.stop())
    const ran = []
    bed.handle('mail', run => void ran.push(run.payload))
    await bed.found()
    const relay = async (...rows: string[]) => {
      const [{ id }] = await bed.call(api => api.schedule(rows.map(row => rowOf(row, guarantee))))
      await bed.advance(5000)
      return id
    }
    const id = await relay('first', 'second', 'first')
    await relay('first')
    const owner = bed.ownerOf(id)
    owner.crash()
    await bed.advance(90_000)
    await relay('first', 'second')
    await relay('third', 'second')
    expect(ran).toEqual(['second', 'third'])
    await bed.restart(owner)
    await bed.advance(30_000)
    await bed.expectConverged()
    bed.clock.jump(25 * HOUR_MS)
    await bed.advance(120_000)
    for (const { engine } of bed.nodes) {
      const { records } = await bed.done(engine.storage.store.page(undefined, 100))
      expect(records.map(record => record.id).filter(each => each.startsWith('~outbox'))).toEqual([])
    }
  },
)
