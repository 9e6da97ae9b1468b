/** `carillon export --retained` recovers the tasks that the new replicas of a range have lost. */

import { setImmediate } from 'node:timers/promises'
import { expect, onTestFinished, test, vi } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Transport } from '../../../src/engine/mesh/ranges/transport.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { MeshFixture, RANGES } from '../../engine/mesh/fixture.ts'
import { carillon, type Ran } from '../fake-node.ts'

const IDS = Array.from({ length: 2000 }, (_, i) => `t${i}`)
  .filter(id => rangeOf(id, RANGES) === 0)
  .slice(0, 30)
  .sort()
const LOST = IDS.slice(10)
const LARGE_RESULT = Buffer.from(new SeededRandom(1).bytes(300_000)).toString('base64')

test.each(['in its range', 'in its archive'])('restores the workflows that a node keeps %s', async place => {
  const mesh = new MeshFixture(2, { routed: true, segmentChangesMax: 10 })
  onTestFinished(() => mesh.stop())
  await mesh.found()
  const sender = mesh.ownerOf(IDS[0])
  const receiver = mesh.nodes.find(node => node !== sender)
  const { api } = receiver
  let steps = 0
  api.handle('work', async run => {
    const result = await run.step('large', () => ++steps && LARGE_RESULT)
    await run.sleep('5m')
    return result === LARGE_RESULT
  })
  await mesh.done(api.schedule(IDS.map(id => ({ id, name: 'work', after: id === LOST[0] ? 0 : '300d' }))))
  await mesh.advance(5000)
  const { records } = receiver.engine.mesh.ranges.replica(0).parts.host
  records.page(0, undefined, 1000, heads => {
    for (const { id } of heads) if (LOST.includes(id) || !IDS.includes(id)) records.drop(0, id)
  })
  // A change on the new owner prevents the automatic repair.
  const delay = vi.spyOn(Transport.prototype, 'answersRecordsQueries').mockReturnValue(false)
  await mesh.done(sender.api.drain())
  await mesh.advance(3000)
  await mesh.done(api.pause(IDS[0]))
  delay.mockRestore()
  await mesh.advance(30_000)
  const node = {
    status: () => api.status(),
    task: id => api.task(id),
    readBackup: (id, read) => api.readBackup(id, read),
  }
  // Importing the command takes real time, during which the virtual clock must not run.
  await carillon(['export'])
  const exportRetained = async () => {
    let result: Ran | undefined
    void carillon(['export', '--retained'], { node }).then(ran => {
      result = ran
    })
    while (result === undefined) await Promise.all([mesh.advance(10), setImmediate()])
    return result
  }
  if (place === 'in its archive') {
    sender.crash()
    expect(await exportRetained()).toMatchObject({ code: 1, err: expect.stringContaining('Cannot export') })
    await mesh.restart(sender)
    await mesh.advance(10_000)
  }

  const { code, out, err } = await exportRetained()
  expect([code, err]).toEqual([0, ''])
  const lines = out
    .trim()
    .split('\n')
    .map(line => JSON.parse(line))
  expect(
    lines
      .map(({ id }) => id)
      .filter(id => IDS.includes(id))
      .sort(),
  ).toEqual(LOST)
  expect(lines.length).toBeGreaterThan(LOST.length)
  const twice = vi.spyOn(node, 'readBackup').mockImplementation(async (id, read) => {
    const page = await api.readBackup(id, read)
    return { ...page, tasks: [...page.tasks, ...page.tasks] }
  })
  const withCopies = await exportRetained()
  expect(withCopies.out.trim().split('\n')).toHaveLength(lines.length)
  expect(withCopies.err).toContain('several retained copies')
  twice.mockRestore()
  await mesh.done(api.scheduleEach(lines))
  expect((await exportRetained()).out).toBe('')
  expect([await mesh.done(api.result(LOST[0]), 400_000), steps]).toMatchObject([{ result: true }, 1])
})
