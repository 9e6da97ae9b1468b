/** A new owner's backlog applies `misfire: 'skip'` as a queue with room would. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { matrix } from '../../../support/matrix.ts'
import { StrictFixture } from '../strict/strict-fixture.ts'

const TINY = { dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 }

test.each([
  ['default', {}],
  ['tiny', TINY],
])(
  'with the %s budget, a task that is taken over after its last worker has left is skipped',
  async (_, engine) => {
    const bed = await StrictFixture.start({}, { engine })
    const owner = bed.ownerOf('reminder')
    const [host] = bed.othersThan(owner)
    const ran = new Set()
    const work = run => {
      ran.add(run.taskId)
      return host.sleep(1000)
    }
    const removeWorker = host.addWorker('first', { work })
    await bed.done(host.api.schedule(Array.from({ length: 3000 }, (_, i) => ({ id: `t${i}`, name: 'work' }))))
    const misfire = { kind: 'skip', after: '30s' }
    await bed.done(host.api.schedule({ id: 'reminder', name: 'work', after: '2s', misfire }))
    await bed.advance(1000)
    owner.crash({ powerCut: true })
    await bed.advance(2000)
    removeWorker()
    await bed.advance(120_000)
    host.addWorker('second', { work: run => void ran.add(run.taskId) })
    await bed.advance(60_000)
    expect(ran.size).toBe(3000)
    expect(ran.has('reminder')).toBe(false)
  },
)

test.each([
  ['default', 'at-least-once', {}],
  ['tiny', 'at-least-once', TINY],
  ['default', 'at-most-once', {}],
  ['tiny', 'at-most-once', TINY],
])(
  'with the %s budget, an %s task that has waited for a busy worker runs after a takeover',
  async (_, guarantee, engine) => {
    const bed = await StrictFixture.start({}, { engine })
    const owner = bed.ownerOf('reminder')
    const [host] = bed.othersThan(owner)
    const ran = new Set()
    const blocked = Promise.withResolvers()
    host.addWorker('only', {
      work: run => {
        ran.add(run.taskId)
        return blocked.promise
      },
    })
    await bed.done(host.api.schedule(Array.from({ length: 3000 }, (_, i) => ({ id: `t${i}`, name: 'work' }))))
    const misfire = { kind: 'skip', after: '10s' }
    await bed.done(host.api.schedule({ id: 'reminder', name: 'work', misfire, guarantee }))
    await bed.advance(20_000)
    expect(ran.has('reminder')).toBe(false)
    owner.crash({ powerCut: true })
    await bed.advance(20_000)
    blocked.resolve()
    await bed.advance(60_000)
    expect(ran.has('reminder')).toBe(true)
  },
)

test.each(
  matrix(
    [
      ['its owner', 'crash', 120_000, true],
      ['every node', 'crash', 120_000, false],
      ['its owner', 'stop', 120_000, true],
      ['every node', 'crash', 1000, true],
      ['every node', 'stop', 1000, true],
      ['every node', 'stop', 120_000, false],
    ],
    2,
  ),
)('a queued task waits while %s is down (%s) for %i ms, and runs: %s', async (who, how, downMs, expected) => {
  const bed = await StrictFixture.start({})
  const owner = bed.ownerOf('reminder')
  const [host] = bed.othersThan(owner)
  const ran = new Set()
  const blocked = Promise.withResolvers()
  const work = run => {
    ran.add(run.taskId)
    return blocked.promise
  }
  host.addWorker('first', { work })
  await bed.done(host.api.schedule(Array.from({ length: 3000 }, (_, i) => ({ id: `t${i}`, name: 'work' }))))
  await bed.done(host.api.schedule({ id: 'reminder', name: 'work', misfire: 'skip' }))
  await bed.advance(90_000)
  const down = who === 'every node' ? bed.nodes : [owner]
  for (const node of down) await node[how]()
  await bed.advance(downMs)
  for (const node of down) await bed.restart(node)
  await bed.settled()
  await bed.advance(20_000)
  expect(ran.has('reminder')).toBe(false)
  blocked.resolve()
  host.addWorker('second', { work })
  await bed.advance(180_000)
  expect([ran.has('t2999'), ran.has('reminder')]).toEqual([true, expected])
})
