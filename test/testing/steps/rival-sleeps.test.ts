/** Unnamed sleeps in parallel branches keep their own wake-up times, in whichever order a replay reaches them. */

import { expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'
import { createLimiter } from './limiter.ts'

const MINUTE_MS = 60_000

type Branch = (run: Run, lookUp: () => Promise<void>) => Promise<unknown>

/** Returns the minute in which each branch ended. The first branch has the fastest lookup at first, and the slowest on replay. */
async function minutesOf(branches: readonly Branch[]): Promise<unknown> {
  const mesh = await meshOf({ nodes: 1 })
  let invocations = 0
  mesh.node.handle('work', run => {
    const [isReplay, limit] = [++invocations > 1, createLimiter(2)]
    const execute = async (branch: Branch, i: number): Promise<number> => {
      await branch(run, () => mesh.sleep(isReplay && i === 0 ? 300 : 10 + 10 * i))
      return run.step(`end ${i}`, () => Math.round((mesh.now - run.scheduledAt) / MINUTE_MS))
    }
    // The run would otherwise be suspended during the slower lookups.
    void run.step('busy', () => mesh.sleep('1s'))
    return Promise.all(branches.map((branch, i) => limit(() => execute(branch, i))))
  })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('50m')
  await mesh.node.send('a', 'go')
  return (await mesh.until(mesh.node.result('a'), { within: '5h' })).result
}

const sleepFor =
  (minutes: number, before?: Branch): Branch =>
  async (run, lookUp) => {
    await before?.(run, lookUp)
    await lookUp()
    await run.sleep(minutes * MINUTE_MS)
  }

const message: Branch = (run, lookUp) => lookUp().then(() => run.waitFor('go'))
const withJitter: Branch = async (run, lookUp) => {
  await lookUp()
  await run.sleep(60 * MINUTE_MS + 1000 * Math.random())
}

test.each<[string, Branch[], number[]]>([
  ['have different durations', [sleepFor(60), sleepFor(120)], [60, 120]],
  ['are equal, and one follows a message', [sleepFor(60), sleepFor(60, message)], [60, 110]],
  ['are equal, and one begins in a freed slot', [sleepFor(60), message, sleepFor(60)], [60, 50, 110]],
  ['differ, and one begins in a replay', [sleepFor(60), sleepFor(5, message)], [60, 55]],
  ['compute other durations in each replay', [withJitter, message, withJitter], [60, 50, 110]],
])('sleeps that %s', async (_, branches, minutes) => {
  expect(await minutesOf(branches)).toEqual(minutes)
})

test.each([
  ['a race', work => Promise.race([work(60), work(120)])],
  [
    'a pool',
    async work => {
      const queue = [10, 20, 60, 120].values()
      const worker = async () => {
        for (const minutes of queue) await work(minutes)
      }
      await Promise.all([worker(), worker()])
    },
  ],
])('each sleep in %s ends on time', async (_, start) => {
  const mesh = await meshOf({ nodes: 1 })
  const ends = new Map()
  let invocations = 0
  const handler = (run: Run) => {
    const isReplay = ++invocations > 1
    void run.step('busy', () => mesh.sleep('1s'))
    return start(async minutes => {
      await mesh.sleep(isReplay && [10, 60].includes(minutes) ? 300 : 10 + minutes / 10)
      if (minutes >= 60) await run.sleep(minutes * MINUTE_MS)
      if (minutes >= 60 && !ends.has(minutes))
        ends.set(minutes, Math.round((mesh.now - run.scheduledAt) / MINUTE_MS))
    })
  }
  // Carillon cannot read `start`, because Vitest has transformed it.
  const source = `${handler}${start}`
  handler.toString = () => source
  mesh.node.handle('work', handler)
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.until(mesh.node.result('a'), { within: '5h' })
  expect(ends.get(60)).toBe(60)
  expect([undefined, 120]).toContain(ends.get(120))
})

test('the wait for a rival does not grow with each replay', async () => {
  const mesh = await meshOf({ nodes: 1 })
  const replayMs = []
  mesh.node.handle('work', async run => {
    const invokedAt = mesh.now
    await Promise.all([10, 20].map(ms => withJitter(run, () => mesh.sleep(ms))))
    await mesh.sleep(30)
    replayMs.push(mesh.now - invokedAt)
    for (let day = 0; day < 6; day++) await run.sleep('1d')
  })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.until(mesh.node.result('a'), { within: '8d' })
  expect(replayMs.length).toBeGreaterThan(6)
  expect(Math.max(...replayMs)).toBeLessThan(3000)
})
