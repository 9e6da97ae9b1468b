/** Both sides of a partition create a `when` task, and the strict task replaces the at-least-once task. */

import { afterEach, describe, expect, test } from 'vitest'
import type { Node } from '../../../../src/api/types.ts'
import { latestSubscriptions, subscribersOf } from '../../../../src/engine/runs/when/subscriptions.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'
import { EXACTLY_ONCE, idsOf } from '../strict/strict-fixture.ts'

const IDS = idsOf('t', 8)
const LOAD = { all: ['load'] }
const BOTH = { all: ['load', 'rates'] }
const HOURLY = { ...LOAD, per: 'hour' }
let bed: MeshFixture

const load = (node: Node) => node.schedule({ id: 'load', name: 'plain' })
const cancel = (node: Node) => Promise.all(IDS.map(id => node.cancel(id)))

async function on({ api }: FixtureNode, call: (node: Node) => Promise<unknown>): Promise<void> {
  await bed.done(call(api), 30_000)
  await bed.advance(2000)
}

test('only a strict generation ends the subscription of a strict task', () => {
  const strict = { kind: 'waits', from: 't', stamp: [1, 1, 1], isStrict: true }
  const after = (stamp: number[]) =>
    subscribersOf(latestSubscriptions([strict, { kind: 'leaves', from: 't', stamp }] as never))
  expect([after([2, 1, 1]), after([1, 1, 1])]).toEqual([[strict], []])
})

describe.each([
  [2, 'first', 'mesh'],
  [2, 'last', 'a'],
  [4, 'first', 'b'],
])('in a mesh of %i, a strict task that was created %s', (size, order, seed) => {
  afterEach(() => bed.stop())

  test.each([
    ['was cancelled', LOAD, LOAD, [cancel]],
    ['has used a completion', LOAD, LOAD, [load]],
    ['has used a period', HOURLY, HOURLY, [load]],
    ['has received a completion', LOAD, BOTH, [load]],
    ['was cancelled with a completion', LOAD, BOTH, [load, cancel]],
    ['has no period', HOURLY, LOAD, []],
  ])('counts each completion once if the other task %s', async (_, strictWhen, plainWhen, actions) => {
    const starts: string[] = []
    bed = new MeshFixture(size, { routed: true, replicas: 2, partitions: 'available', seed })
    bed.handle('plain')
    bed.handle('strict', ({ taskId }) => starts.push(taskId))
    await bed.found()
    const hosts = bed.nodes.map(({ host }) => host)
    bed.switch.partition(hosts.slice(0, size / 2), hosts.slice(size / 2))
    await bed.advance(50_000)
    const sides = [bed.nodes[0]!, bed.nodes.at(-1)!]
    const probe = sides[0].api.schedule({ name: 'plain', ...EXACTLY_ONCE }).catch(() => sides.reverse())
    await bed.done(probe, 30_000)
    const tasks = [
      { name: 'strict', when: strictWhen, ...EXACTLY_ONCE },
      { name: 'plain', when: plainWhen },
    ]
    for (const i of order === 'first' ? [0, 1] : [1, 0])
      await on(sides[i], node => node.schedule(IDS.map(id => ({ id, ...tasks[i] }))))
    for (const action of actions) await on(sides[1], action)
    bed.switch.heal()
    await bed.settled()
    await bed.advance(30_000)
    const hasLoaded = actions.includes(load)
    expect(starts.splice(0).sort()).toEqual(hasLoaded ? IDS : [])
    await on(sides[0], load)
    // The last resent markers are still being deleted. They must not open another run.
    await bed.advance(10_000)
    expect(starts.sort()).toEqual(hasLoaded && strictWhen === HOURLY ? [] : IDS)
    await bed.expectConverged()
  })
})
