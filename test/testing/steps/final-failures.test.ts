/** An automatic retry of a workflow never repeats a call that has failed permanently. A manual retry does. */

import { describe, expect, test } from 'vitest'
import { NonRetryableError } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const CALLS = {
  'an at-most-once child': [1, run => run.all([{ name: 'child', guarantee: 'at-most-once' }])],
  'a child with three attempts': [3, run => run.all([{ name: 'child', retry: 3 }])],
  'a child that throws NonRetryableError': [1, run => run.all([{ name: 'child', payload: 'permanent' }])],
  'a step with three tries': [3, (run, work) => run.step('work', () => work(), { retry: 3 })],
  'a step with retry: false': [1, (run, work) => run.step('work', () => work(), { retry: false })],
  'a step that throws NonRetryableError': [1, (run, work) => run.step('work', () => work('permanent'))],
}

const HANDLERS = {
  'is not caught': call => call,
  'is wrapped after another step': call => async (run, work) => {
    const cause = await call(run, work).catch(error => error)
    await run.step('notify', () => undefined)
    throw new Error('It failed', { cause })
  },
}

async function start(parent) {
  const counter = { calls: 0 }
  const work = kind => {
    counter.calls++
    throw kind === 'permanent' ? new NonRetryableError('Corrupt') : new Error('Busy')
  }
  const handlers = { parent: run => parent(run, work, mesh), child: run => work(run.payload) }
  const mesh = await meshOf({ nodes: 1, handlers })
  await mesh.node.schedule({ id: 'a', name: 'parent' })
  await mesh.advance('10m')
  return { mesh, counter }
}

describe.each(Object.entries(CALLS))('%s', (_, [calls, call]) => {
  test.each(Object.entries(HANDLERS))('fails the run at once if its error %s', async (_, wrap) => {
    const { mesh, counter } = await start(wrap(call))
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed', attempt: 1 }])
    expect(counter.calls).toBe(calls)
    await mesh.node.retry('a')
    await mesh.advance('10m')
    expect(counter.calls).toBe(2 * calls)
  })

  test('is not repeated if the handler throws an unrelated error instead', async () => {
    const { mesh, counter } = await start((run, work) =>
      call(run, work).catch(() => Promise.reject(new Error('No'))),
    )
    expect(counter.calls).toBe(calls)
    await mesh.node.retry('a')
    await mesh.advance('10m')
    expect(counter.calls).toBe(2 * calls)
  })

  test('does not stop the retries of a parallel step if its error is caught', async () => {
    const { mesh, counter } = await start((run, work, mesh) => {
      const main = () => mesh.sleep('30s').then(() => run.attempt === 1 && Promise.reject(new Error('Busy')))
      return Promise.all([call(run, work).catch(() => null), run.step('main', main)])
    })
    expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', attempt: 2 }])
    expect(counter.calls).toBe(calls)
  })
})

test('a step that fails permanently after a parallel branch has thrown is not repeated', async () => {
  const { mesh, counter } = await start((run, work, mesh) =>
    Promise.all([
      run.step('work', () => mesh.sleep(10).then(() => work('permanent'))),
      run.step('other', () => (run.attempt === 1 ? Promise.reject(new Error('Busy')) : 1)),
    ]),
  )
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed', attempt: 2 }])
  expect(counter.calls).toBe(1)
})

test('the error of a settled child fails the run at once', async () => {
  const { mesh, counter } = await start(async run => {
    throw (await run.all([{ name: 'child', retry: false }], { until: 'settled' }))[0].reason
  })
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'failed', attempt: 1 }])
  expect(counter.calls).toBe(1)
})

test('a permanent failure is remembered although a parallel step hangs until a crash', async () => {
  const { mesh, counter } = await start((run, work, mesh) =>
    Promise.all([run.step('work', () => work('permanent')), run.step('hangs', () => mesh.sleep('1h'))]),
  )
  mesh.crash(0)
  await mesh.restart(0)
  await mesh.advance('1m')
  expect(counter.calls).toBe(1)
})
