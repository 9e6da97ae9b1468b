/** A task that is created again after a crash keeps its idempotency key, because its lost creation started no run. */

import { expect, onTestFinished, test } from 'vitest'
import { CreationGate } from '../../../src/engine/runs/lifecycle/creation-gate.ts'
import { NodeFixture } from '../../node/fixture.ts'

const CHARGE = { name: 'charge' }
/** Each program gives the task, and any handler that creates the charge. */
const PROGRAMS = {
  'a key': [{ ...CHARGE, key: 'order-1' }],
  'a follow-up': [{ name: 'order', key: 'order-1' }, run => void run.schedule(CHARGE)],
  'a follow-up with a key': [
    { name: 'order', key: 'order-1' },
    run => void run.schedule({ ...CHARGE, key: 'a' }),
  ],
  'a child': [{ name: 'order', key: 'order-1' }, run => run.all([CHARGE])],
}

test.each(Object.keys(PROGRAMS))(
  '%s keeps its idempotency key if the node crashes as it starts',
  async name => {
    const [task, order] = PROGRAMS[name]
    const fixture = new NodeFixture()
    const keys = []
    fixture.handle('order', order)
    fixture.handle('charge', run => {
      if (keys.push(run.idempotencyKey) === 1) fixture.crash()
    })
    await fixture.start()
    onTestFinished(() => fixture.stop())
    fixture.node.schedule(task).catch(() => undefined)
    await fixture.until(1000)
    expect(fixture.isUp).toBe(false)
    await fixture.start()
    await fixture.done(fixture.node.schedule(task))
    await fixture.until(120_000)
    expect(keys).toEqual([keys[0], keys[0]])
  },
)

test('a task that is moved to the present starts only after the move is stored', async () => {
  const fixture = new NodeFixture()
  fixture.handle('charge', () => void (fixture.entered.length === 1 && fixture.crash()))
  await fixture.start()
  onTestFinished(() => fixture.stop())
  await fixture.done(fixture.node.schedule({ ...CHARGE, id: 'order-1', after: '1d' }))
  fixture.node.schedule({ ...CHARGE, id: 'order-1' }).catch(() => undefined)
  await fixture.until(1000)
  await fixture.start()
  await fixture.until(120_000)
  const [{ key }] = fixture.entered
  expect(fixture.entered).toMatchObject([{ key }, { key }])
})

test('a task with a generated ID starts while its creation is being stored', async () => {
  const fixture = new NodeFixture()
  let isAcknowledged = false
  const seen = []
  fixture.handle('charge', () => void seen.push(isAcknowledged))
  await fixture.start()
  onTestFinished(() => fixture.stop())
  await fixture.done(fixture.node.schedule(CHARGE).then(() => (isAcknowledged = true)))
  expect(seen).toEqual([false])
})

test.each([
  ['queued', true, true],
  ['running', true, false],
  ['queued', false, false],
])('a run that is %s after the commit, and owned: %s, may start: %s', (state, isOwned, mayStart) => {
  const commits = []
  const gate = new CreationGate({
    ownership: () => ({ ownsTask: () => isOwned }),
    commitLog: () => ({ position: () => new Set(), committed: (_, done) => commits.push(done) }),
    requestTurnEnd: () => undefined,
  })
  const record = { id: 'a', definition: { kind: 'task', policy: { guarantee: 'at-least-once' } } }
  const run = { record, state: 'queued' }
  const answers = []
  gate.add(record)
  gate.flush()
  gate.enter(run, answer => answers.push(answer))
  run.state = state
  commits[0]()
  expect(answers).toEqual([mayStart])
})
