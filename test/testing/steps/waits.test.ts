import { expect, test } from 'vitest'
import { meshOf } from '../meshes.ts'

async function start(work, options = {}, handlerOptions = {}) {
  const mesh = await meshOf({ nodes: 1 })
  mesh.node.handle('work', run => work(run, mesh), handlerOptions)
  await mesh.node.schedule({ id: 'a', name: 'work', ...options })
  await mesh.advance('1s')
  return { mesh, run: async () => (await mesh.node.runs('a'))[0] }
}

const approval = run => run.waitFor('approved', { timeout: '1h' })

test.each([
  ['59m', { state: 'completed', result: 'yes' }],
  ['61m', { state: 'failed', attempt: 1, error: { code: 'TIMEOUT' } }],
])('a run that wakes late judges a message that was sent after %s by that time', async (after, outcome) => {
  const { mesh, run } = await start(approval)
  await mesh.node.pause('a')
  await mesh.advance(after)
  await mesh.node.send('a', 'approved', 'yes')
  await mesh.advance('1h')
  await mesh.node.resume('a')
  await mesh.advance('1m')
  expect(await run()).toMatchObject(outcome)
})

test.each([
  ['29m', 'completed'],
  ['31m', 'failed'],
])('a wait that begins after its deadline judges a message that was sent after %s', async (after, state) => {
  const { mesh, run } = await start(async run => {
    await run.sleep('1h')
    await run.waitFor('approved', { deadline: run.scheduledAt + 30 * 60_000 })
  })
  await mesh.advance(after)
  await mesh.node.send('a', 'approved')
  await mesh.advance('1h')
  expect(await run()).toMatchObject({ state })
})

test('an earlier wait gets its timely message although the run wakes after the deadline', async () => {
  const { mesh, run } = await start(run =>
    Promise.all([approval(run), run.sleep(10).then(() => run.waitFor('approved'))]),
  )
  await mesh.node.pause('a')
  for (const value of [1, 2]) await mesh.node.send('a', 'approved', value)
  await mesh.advance('2h')
  await mesh.node.resume('a')
  await mesh.advance('1m')
  expect(await run()).toMatchObject({ state: 'completed', result: [2, 1] })
})

test('a manual retry starts a wait that has timed out again', async () => {
  const { mesh, run } = await start(approval)
  await mesh.advance('2h')
  await mesh.node.retry('a')
  await mesh.advance('30m')
  await mesh.node.send('a', 'approved', 'yes')
  await mesh.advance('1m')
  expect(await run()).toMatchObject({ state: 'completed', result: 'yes' })
})

test('a message goes to the current wait, and not to one that has lost a race', async () => {
  const { mesh, run } = await start(async run => {
    for (let day = 0; day < 5; day++)
      if (await Promise.race([run.waitFor('approved'), run.sleep('1h')])) return day
  })
  await mesh.advance('150m')
  await mesh.node.send('a', 'approved', true)
  await mesh.advance('1m')
  expect(await run()).toMatchObject({ state: 'completed', result: 2 })
})

test.each([
  ['together', run => Promise.all([run.waitFor('m'), run.waitFor('m')]), [1, 2]],
  ['apart', run => Promise.all([run.waitFor('m'), run.sleep(10).then(() => run.waitFor('m'))]), [2, 1]],
])('two waits that begin %s both receive a message', async (_, work, result) => {
  const { mesh, run } = await start(work)
  for (const value of [1, 2]) await mesh.node.send('a', 'm', value)
  await mesh.advance('1m')
  expect(await run()).toMatchObject({ state: 'completed', result })
})

test("a handler's default timeout limits the execution after a sleep, and not the sleep", async () => {
  const work = async (run, mesh) => {
    await run.sleep('1h')
    await run.step('work', () => mesh.sleep(run.attempt === 1 ? '40s' : '20s'))
  }
  const { mesh, run } = await start(work, {}, { timeout: '30s' })
  await mesh.advance('62m')
  expect(await run()).toMatchObject({ state: 'completed', attempt: 2 })
})

test("a task's own timeout includes its sleeps", async () => {
  const { mesh, run } = await start(run => run.sleep('1h'), { timeout: '30s', retry: false })
  await mesh.advance('1m')
  expect(await run()).toMatchObject({ state: 'failed' })
})

test('a call that rejects before the handler awaits it is no unhandled rejection', async () => {
  const { mesh, run } = await start(async run => {
    const early = [
      run.waitFor('m', { timeout: 10 }),
      run.step('fails', () => Promise.reject(new Error('No'))),
    ]
    await run.sleep(500)
    return (await Promise.allSettled(early)).map(({ status }) => status)
  })
  await mesh.advance('1m')
  expect(await run()).toMatchObject({ state: 'completed', result: ['rejected', 'rejected'] })
})

test('each restart has its own idempotency key, which retries keep', async () => {
  const keys = []
  const { mesh } = await start(
    async run => {
      keys.push(run.idempotencyKey)
      if (run.payload < 2) await run.restart(run.payload + 1)
      await run.step('book', () => 1, { undo: () => undefined })
      throw new Error('No')
    },
    { payload: 0, retry: 2 },
  )
  await mesh.advance('1m')
  await mesh.node.retry('a')
  await mesh.advance('1m')
  const [first, ...later] = keys
  expect(later).toEqual([`${first}:1`, ...Array(4).fill(`${first}:2`)])
})
