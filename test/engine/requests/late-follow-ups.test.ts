/** Follow-ups with an `id` that reach their owner late, repeatedly or in the wrong order. */

import { expect, onTestFinished, test } from 'vitest'
import { createTaskDefaults } from '../../../src/api/handlers/child-definitions.ts'
import type { TaskOptions } from '../../../src/index.ts'
import { idOfKey } from '../../../src/model/task/ids/derived-ids.ts'
import { defineTask } from '../../../src/model/task/options/validate.ts'
import { encodeScheduleNotice } from '../../../src/model/task/steps/schedule-notice.ts'
import { BEGAN_AT, NodeFixture } from '../../node/fixture.ts'

type Options = Omit<TaskOptions, 'name'>
const TASK = { name: 'alert', id: 'alert' }

async function start() {
  const fixture = new NodeFixture()
  const payloads: unknown[] = []
  fixture.handle('alert', run => void payloads.push(run.payload))
  await fixture.start()
  onTestFinished(() => fixture.stop())
  await fixture.until(1000)
  /** Delivers the notice of a run that committed at the time `at`. */
  const deliver = async (at: number, options: Options): Promise<void> => {
    const defaults = createTaskDefaults('balanced', { mintId: () => '', idOfKey, now: () => BEGAN_AT + at })
    const notice = encodeScheduleNotice(defineTask({ ...TASK, ...options }, defaults), `run@${at}`)
    fixture.engine.requests.followUps.createStaged(notice, 0)
    await fixture.until(fixture.now + 20)
  }
  return { fixture, payloads, deliver }
}

const TIMINGS: Options[] = [{ debounce: '5s' }, { debounce: { wait: '5s', max: '5s' } }, { after: '5s' }]

test.each(TIMINGS)('the last commit has the payload with %j, also after a restart', async timing => {
  const { fixture, payloads, deliver } = await start()
  for (const at of [100, 400]) await deliver(at, { ...timing, payload: at })
  await fixture.away(10)
  for (const at of [300, 200]) await deliver(at, { ...timing, payload: at })
  await fixture.until(10_000)
  expect(payloads).toEqual([400])
})

test.each(TIMINGS)('a later direct call wins with %j, even after its run', async timing => {
  const { fixture, payloads, deliver } = await start()
  await fixture.done(fixture.node.schedule({ ...TASK, ...timing, payload: 'direct' }))
  await deliver(100, { ...timing, payload: 'late' })
  await fixture.until(10_000)
  await deliver(200, { ...timing, payload: 'later' })
  await fixture.until(20_000)
  expect(payloads).toEqual(['direct'])
})

test('a throttled call that changes nothing still outdates earlier calls', async () => {
  const { fixture, payloads, deliver } = await start()
  for (const [at, payload] of [
    [100, 'a'],
    [200, 'b'],
    [500, 'b'],
    [300, 'b'],
    [400, 'c'],
  ] as const)
    await deliver(at, { throttle: '5s', payload })
  await fixture.until(20_000)
  expect(payloads).toEqual(['a', 'b'])
})

test('an earlier call with the same payload still causes a run', async () => {
  const { fixture, payloads, deliver } = await start()
  for (const at of [200, 100]) await deliver(at, { throttle: '5s', payload: 'a' })
  await fixture.until(20_000)
  expect(payloads).toEqual(['a', 'a'])
})

test.each([{ throttle: '5s' }, {}])('a repeated delivery with %j has no effect', async timing => {
  const { fixture, payloads, deliver } = await start()
  for (let i = 0; i < 2; i++) await deliver(100, timing)
  await fixture.until(20_000)
  expect(payloads).toHaveLength(1)
})

test('a rejected follow-up is logged', async () => {
  const { fixture, deliver } = await start()
  await deliver(100, { after: '1h' })
  await deliver(200, { after: '1h', guarantee: 'exactly-once' })
  expect(fixture.logged).toEqual([expect.stringMatching(/follow-up .*"alert".* Cannot change the guarantee/)])
})
