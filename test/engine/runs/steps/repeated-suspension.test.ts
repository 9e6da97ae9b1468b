/**
 * A client repeats an unconfirmed outcome after each failover. A suspension can therefore arrive again after its wait has
 * ended and a later invocation has continued. From seed 940812 of strict-storm.
 */

import { expect, onTestFinished, test, vi } from 'vitest'
import { outcomeWithoutResult } from '../../../../src/model/wire/worker-protocol.ts'
import { NodeFixture } from '../../../node/fixture.ts'

const WAITS = {
  'a sleep': run => run.sleep('5s'),
  'a wait that times out': run => run.waitFor('reply', { timeout: '5s' }).catch(() => undefined),
}

test.each(Object.keys(WAITS))('a repeated suspension at %s does not stop the run', async name => {
  const fixture = new NodeFixture()
  const reminded = []
  fixture.handle('order', async run => {
    const remind = async () => {
      await WAITS[name](run)
      await run.step('write', () => 1)
      await run.step('send', () => fixture.sleep(3000))
      reminded.push(fixture.now)
    }
    await Promise.all([run.waitFor('approval'), remind()])
  })
  await fixture.start()
  onTestFinished(() => fixture.stop())
  const { lifecycle } = fixture.engine.execution
  const { onStepMessage } = lifecycle.steps
  let latest = []
  vi.spyOn(lifecycle.steps, 'onStepMessage').mockImplementation((run, bytes, isLate) => {
    latest = [run, bytes.slice()]
    onStepMessage.call(lifecycle.steps, run, bytes, isLate)
  })
  await fixture.done(fixture.node.schedule({ name: 'order' }))
  await fixture.until(3000)
  const [run, suspension] = latest
  expect(run.state).toBe('waiting')

  await fixture.until(6000)
  lifecycle.withdrawRun(run, 'elsewhere')
  lifecycle.steps.onStepMessage(run, suspension)
  lifecycle.applyOutcome(run, { ...outcomeWithoutResult(0, 'unstarted'), kind: 'waiting' })
  const invocations = fixture.entered.length
  await fixture.until(60_000)
  expect(fixture.entered).toHaveLength(invocations + 1)
  expect(reminded).toHaveLength(1)
})
