/** Queue pauses that race with dispatching, meet a full backlog or a failing store, or concern an alert. */

import { expect, test, vi } from 'vitest'
import { watchAlerts } from '../../../src/adapters/alerts/node-alerts.ts'
import { CallSender } from '../../../src/api/calls/call-sender.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { QueuePauses } from '../../../src/engine/limits/queue-pauses.ts'
import { StrictFixture } from '../../engine/mesh/strict/strict-fixture.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../../node/fixture.ts'

const tasks = (length: number, more: object = {}) => Array.from({ length }, () => ({ name: 'work', ...more }))
const TINY = { ...SHORT_SEGMENTS, dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 }
const PAUSE = { kind: 'pause', name: 'work', tenant: null, stamp: 1, since: 0, until: null } as const

test('a paused tenant of a handler with a cost function blocks no other tenant', async () => {
  const bed = new NodeFixture(TINY)
  await bed.start()
  for (const tenant of 'ab') await bed.done(bed.node.schedule(tasks(20, { tenant })))
  await bed.done(bed.node.pauseQueue('work', { tenant: 'a' }))
  let started = ''
  bed.node.handle('work', run => (started += run.tenant), {
    limit: { name: 'api', rate: '100/s', cost: () => 1 },
  })
  await bed.clock.advanceBy(2000)
  expect(started).toBe('b'.repeat(20))
  await bed.done(bed.node.resumeQueue('work', { tenant: 'a' }))
  await bed.clock.advanceBy(2000)
  expect(started).toHaveLength(40)
  await bed.stop()
})

test.each([null, 'a'])(
  'a node returns the runs of owners that have missed a pause (tenant %s)',
  async tenant => {
    const bed = await StrictFixture.start({})
    const { api, engine } = bed.nodes[0]
    const { queueControls, forwardedRuns } = engine.execution
    for (const node of bed.nodes.slice(1))
      vi.spyOn(node.engine.execution.queueControls, 'merge').mockReturnValue()
    const received = vi.spyOn(forwardedRuns, 'onRunReceived')
    let started = 0
    await bed.done(api.schedule(tasks(12, { tenant: 'a' })))
    const work = () => {
      started++
      return new Promise<void>(resolve => bed.clock.setTimer(10, resolve))
    }
    api.handle('work', work, { concurrency: 1 })
    await bed.until(() => received.mock.calls.some(([run]) => run.place === 'queued'))
    queueControls.merge([{ ...PAUSE, tenant }])
    await bed.advance(1)
    const before = started
    await bed.advance(1000)
    expect(started).toBe(before)
    expect(received.mock.calls.length).toBeLessThan(
      12 + (12 * 1000) / DEFAULT_OPTIONS.forwardedRuns.announceMs,
    )
    await bed.done(api.resumeQueue('work', tenant === null ? {} : { tenant }))
    await bed.advance(2000)
    expect(started).toBe(12)
  },
)

test.each(['exactly-once', 'at-most-once'] as const)(
  'an %s run waits if a pause overtakes its claim',
  async guarantee => {
    const bed = await StrictFixture.start({ work: () => 0 })
    await bed.done(bed.api.schedule({ id: 'x', name: 'work', guarantee, after: '2s' }))
    bed.slowLinks()
    const { dispatcher, queueControls } = bed.ownerOf('x').engine.execution
    await bed.until(() => dispatcher.counts().running > 0)
    queueControls.merge([PAUSE])
    await bed.advance(2000)
    expect(bed.attemptsOf('x')).toEqual([])
    await bed.done(bed.api.resumeQueue('work'))
    await bed.resultOf('x')
    expect(bed.attemptsOf('x')).toEqual([1])
  },
)

test('a pause takes effect and reports NOT_DURABLE while its write hangs', async () => {
  const bed = await StrictFixture.start({})
  const [healthy, { api, engine }] = bed.nodes
  vi.spyOn(engine.execution.lifecycle.context.store.shared, 'write').mockReturnValueOnce(
    new Promise(() => undefined),
  )
  await expect(bed.done(api.pauseQueue('work'), 60_000)).rejects.toMatchObject({
    code: 'NOT_DURABLE',
    message: expect.stringContaining('has taken effect'),
  })
  expect(healthy.engine.status.pausedQueues).toHaveLength(1)
  expect(await bed.done(engine.execution.queueControls.exchange([]), 2000)).toMatchObject({ isStored: false })
})

test.each([false, true])(
  'a cancelled task of a paused tenant leaves the overflow (resumed: %s)',
  async isResumed => {
    const bed = new NodeFixture(TINY)
    await bed.start()
    for (let i = 0; i < 80; i++) await bed.done(bed.node.schedule({ name: 'work', tenant: `t${i}` }))
    const older = await bed.done(bed.node.schedule(tasks(10, { tenant: 'a' })))
    await bed.done(bed.node.pauseQueue('work', { tenant: 'a' }))
    await bed.done(bed.node.schedule(tasks(5, { tenant: 'a' })))
    await bed.clock.advanceBy(5000)
    if (isResumed) await bed.done(bed.node.resumeQueue('work', { tenant: 'a' }))
    for (const { id } of older) await bed.done(bed.node.cancel(id))
    await bed.clock.advanceBy(1000)
    expect(bed.engine.status.runs.queued).toBe(85)
    await bed.stop()
  },
)

test('the end of a past pause applies only to its handler and tenant', () => {
  const pauses = new QueuePauses()
  pauses.update(
    [
      { ...PAUSE, until: 5 },
      { ...PAUSE, tenant: 'a', until: 7 },
    ],
    10,
  )
  expect(['a', 'b', undefined].map(tenant => pauses.endOf('work', tenant))).toEqual([7, 5, 5])
  expect(pauses.endOf('other', 'a')).toBe(Number.NEGATIVE_INFINITY)
})

test.each([
  [1, {}],
  [1, { tenant: 'a' }],
  [3, {}],
  [3, { tenant: 'a' }],
])('paused time causes no never-ran alert (%i nodes, %j)', async (nodes, scope) => {
  const bed = nodes === 1 ? new NodeFixture() : await StrictFixture.start({})
  if (bed instanceof NodeFixture) await bed.start()
  const [api, members] = bed instanceof NodeFixture ? [bed.node, [bed]] : [bed.api, bed.nodes]
  const { clock } = bed
  const sent: string[] = []
  for (const { engine } of members)
    watchAlerts(engine, {
      clock,
      deliver: async (_, { subject }) => void sent.push(subject),
      log: () => undefined,
    })
  const alert = { command: 'true', on: ['never-ran'], neverRanMs: 60_000 }
  await bed.done((api as unknown as LocalNode).settings.update('alerts', 'ops', () => alert))
  await bed.done(api.pauseQueue('work', scope))
  await bed.done(api.schedule([{ name: 'work', tenant: 'a' }, { name: 'other' }]))
  await clock.advanceBy(150_000)
  await bed.done(api.resumeQueue('work', scope))
  await clock.advanceBy(45_000)
  expect(sent).toEqual(['other'])
  await clock.advanceBy(100_000)
  expect(sent).toEqual(['other', 'work'])
})

test.each([
  ['resumeQueue', node => node.pauseQueue('work'), async node => (await node.resumeQueue('work')).resumed],
  ['thaw', node => node.freeze({ for: '1h' }), async node => (await node.thaw()).thawed],
])('%s() reports its effect if it is sent again after a restart', async (_, begin, end) => {
  const bed = new NodeFixture()
  await bed.start()
  await bed.done(begin(bed.node))
  const newRequestId = vi.spyOn(CallSender.prototype, 'newRequestId').mockReturnValue('first')
  expect(await bed.done(end(bed.node))).toBe(true)
  await bed.away(1000)
  expect(await bed.done(end(bed.node))).toBe(true)
  newRequestId.mockRestore()
  expect(await bed.done(end(bed.node))).toBe(false)
  await bed.stop()
})
