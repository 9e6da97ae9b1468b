/** Calls that the handler does not await, or no longer awaits, lose neither a message nor an error. */

import { expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import type { TestMesh, TestMeshOptions } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

type Work = (run: Run, mesh: TestMesh) => Promise<unknown>

async function outcomeOf(work: Work, sendAfter?: string, options?: TestMeshOptions) {
  const mesh = await meshOf(options)
  mesh.node.handle('work', run => work(run, mesh))
  await mesh.node.schedule({ id: 'a', name: 'work', payload: 1, retry: 2 })
  if (sendAfter !== undefined) {
    await mesh.advance(sendAfter)
    await mesh.node.send('a', 'm', 'yes')
  }
  const outcome = await mesh.until(mesh.node.result('a'), { within: '1h' })
  return { ...outcome, invocations: mesh.runs.length }
}

const RACES: Record<string, Work> = {
  'a sleep': run => Promise.race([run.waitFor('m'), run.sleep('5s')]),
  'a step in Promise.any': run => Promise.any([run.step('a', () => 1), run.waitFor('m')]),
  'a helper function': run => Promise.race([run.waitFor('m'), (async () => await run.sleep('5s'))()]),
  'a sleep, both with then()': run =>
    Promise.race([run.waitFor('m').then(() => 'message'), run.sleep('5s').then(() => 'sleep')]),
}

const PAUSES: Record<string, Work> = {
  'a step': (run, mesh) => run.step('remind', () => mesh.sleep('20s')),
  'a sleep': run => run.sleep('20s', { name: 'pause' }),
  'outside work': (_, mesh) => mesh.sleep('20s'),
}

test.each(Object.keys(RACES).flatMap(race => Object.keys(PAUSES).map(pause => [race, pause])))(
  'a wait that lost to %s leaves a message that arrives during %s',
  async (race, pause) => {
    const { result, invocations } = await outcomeOf(async (run, mesh) => {
      await RACES[race]?.(run, mesh)
      await PAUSES[pause]?.(run, mesh)
      return run.waitFor('m', { timeout: '1m' })
    }, '10s')
    expect([result, invocations <= 4]).toEqual(['yes', true])
  },
)

test('a replay does not give a message to a superseded wait inside a helper function', async () => {
  const { result } = await outcomeOf(async (run, mesh) => {
    await Promise.race([(async () => await run.waitFor('m'))(), run.sleep('5s')])
    await mesh.sleep(100)
    return run.waitFor('m', { timeout: '1m' })
  }, '10s')
  expect(result).toBe('yes')
})

test.each<[string, (wait: Promise<unknown>, run: Run) => Promise<unknown>]>([
  ['awaited', async wait => await wait],
  ['returned', async wait => wait],
  ['raced', (wait, run) => Promise.race([wait, run.sleep('1m')])],
])('a wait that lost a race gets its message if it is %s later', async (_, use) => {
  const { result } = await outcomeOf(async run => {
    const wait = run.waitFor('m')
    await Promise.race([wait, run.sleep('5s')])
    await run.sleep('20s')
    return use(wait, run)
  }, '10s')
  expect(result).toBe('yes')
})

test('a wait that lost a race keeps its deadline', async () => {
  const { error } = await outcomeOf(async run => {
    const wait = run.waitFor('m', { timeout: '5s' })
    await Promise.race([wait, run.step('a', () => 1)])
    await run.sleep('20s')
    return wait
  }, '10s')
  expect(error?.code).toBe('TIMEOUT')
})

test('a wait with a callback beside its race still gets its message', async () => {
  const { result } = await outcomeOf(async run => {
    let answer: unknown
    const wait = run.waitFor('m')
    void wait.then(value => {
      answer = value
    })
    await Promise.race([wait, run.sleep('5s')])
    await run.sleep('20s')
    return answer
  }, '10s')
  expect(result).toBe('yes')
})

test('a wait at the start of a very long chain gets its message', async () => {
  const { result } = await outcomeOf(
    run =>
      Array.from({ length: 50_000 }).reduce<Promise<unknown>>(chain => chain.then(String), run.waitFor('m')),
    '10s',
  )
  expect(result).toBe('yes')
})

const refuse = () => Promise.reject(new Error('Refused'))
const FAILED = { state: 'failed', error: { message: 'Refused' } }

test.each<[string, Work]>([
  ['at the end', async run => void run.step('mail', refuse)],
  ['before a sleep', run => [run.step('mail', refuse), run.sleep('1m')][1] as Promise<void>],
  ['with then()', async run => void run.step('mail', refuse).then(() => 'sent')],
  ['with retries of its own', async run => void run.step('mail', refuse, { retry: { max: 2, base: '1m' } })],
  ['before a restart', async run => run.payload === 1 && [run.step('mail', refuse), await run.restart(2)]],
])('a failing step that nobody awaits fails the run: %s', async (_, work) => {
  expect(await outcomeOf(work)).toMatchObject(FAILED)
})

test('middleware receives the error of a step that nobody awaits, and the retry executes the step', async () => {
  const errors: string[] = []
  const outcome = await outcomeOf(
    async run => {
      void run.step('mail', () => (run.attempt === 1 ? refuse() : errors.push('sent')))
      await run.step('ship', () => 1)
    },
    undefined,
    { middleware: [(_, next) => next().catch(error => Promise.reject(errors.push(error.message) && error))] },
  )
  expect([outcome.state, errors]).toEqual(['completed', ['Refused', 'sent']])
})

test.each<[string, Work]>([
  ['a step with catch()', async run => void run.step('mail', refuse).catch(() => undefined)],
  [
    'a step that lost a race',
    (run, mesh) => Promise.race([run.step('mail', () => mesh.sleep(100).then(refuse)), run.sleep(10)]),
  ],
  [
    'the timeout of an unused wait',
    run => [run.waitFor('m', { timeout: 10 }), run.sleep(100)][1] as Promise<void>,
  ],
])('%s does not fail the run', async (_, work) => {
  expect(await outcomeOf(work)).toMatchObject({ state: 'completed', attempt: 1 })
})
