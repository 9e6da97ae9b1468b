/** The routes that change many tasks keep the order of `inOrder` tasks, also across pages and requests. */

import { afterEach, expect, test, vi } from 'vitest'
import { redrive } from '../../dashboard/runs/redrive.ts'
import { CarillonError } from '../../src/errors.ts'
import { HttpClient } from '../../src/http/client.ts'
import { retryFailures } from '../../src/http/retry-failures.ts'
import { matrix } from '../support/matrix.ts'
import { ApiFixture } from './api-fixture.ts'

vi.setConfig({ testTimeout: 60_000 })
const PATIENT = { timeout: 50_000 }
/** More than a page or a request holds. The keys give the tasks IDs that are not in their order. */
const NUMBERS = [...Array(520).keys()]

let bed: ApiFixture
afterEach(async () => {
  vi.restoreAllMocks()
  await bed.close()
})

async function deadQueue(numbers = NUMBERS) {
  const state = { isDown: true, seen: [] as unknown[] }
  const post = ({ payload }) => {
    if (state.isDown) throw new Error('down')
    state.seen.push(payload.n)
  }
  bed = await ApiFixture.open({
    log: false,
    handlers: { post, other: () => Promise.reject(new Error('no')) },
  })
  await bed.node.schedule(
    numbers.map(n => ({
      name: 'post',
      tenant: 'a',
      inOrder: true,
      key: `k${n}`,
      payload: { n },
      retry: false,
    })),
  )
  const dead = () => Array.fromAsync(bed.node.tasks({ state: 'dead' }))
  await expect.poll(async () => (await dead()).length, PATIENT).toBe(numbers.length)
  state.isDown = false
  const order = async () => {
    await expect.poll(() => state.seen.length, PATIENT).toBe(numbers.length)
    return state.seen
  }
  return {
    state,
    order,
    ids: (await dead()).map(({ id }) => id),
    client: new HttpClient({ url: bed.url, token: bed.token, timeoutMs: 30_000 }),
  }
}

test('POST /v1/failures/retry keeps the order, and retries the other tasks too', async () => {
  const { order, client } = await deadQueue()
  await bed.node.result((await bed.node.schedule({ name: 'other', retry: false })).id)
  const parts = await Array.fromAsync(client.retryFailures())
  expect(parts.reduce((sum, { retried }) => sum + retried, 0)).toBe(NUMBERS.length + 1)
  expect(await order()).toEqual(NUMBERS)
})

test('a retry that needs several requests retries each corrected task once, although it fails again', async () => {
  const { state } = await deadQueue()
  state.isDown = true
  const cursors: string[] = []
  let retried = 0
  for (let after: string | null | undefined; after !== null; ) {
    const part = await retryFailures(bed.node, { after }, { merge: { isCorrected: true } }, {}, 0)
    retried += part.retried
    after = part.after
    cursors.push(String(after).replace(/,.*/, ''))
  }
  expect([retried, cursors.at(-2)]).toEqual([NUMBERS.length, 'fifo-done'])
})

test('an invalid cursor is rejected', async () => {
  await deadQueue([0])
  for (const after of ['fifo-done,', 'fifo-done,1,2,x,4,id', 'fifo-found,x'])
    expect((await bed.request('POST', `/v1/failures/retry?after=${after}`)).status).toBe(400)
})

test('a retry of listed tasks keeps the order across requests', async () => {
  const { order, ids, client } = await deadQueue()
  const parts = await Array.fromAsync(client.each('retry', ids))
  expect(parts.map(({ done }) => done)).toEqual([500, 20])
  expect(await order()).toEqual(NUMBERS)
})

async function retryAllFailures(): Promise<void> {
  for (let after: string | null | undefined; after !== null; )
    after = (await retryFailures(bed.node, { after })).after
}

test.each(
  matrix([
    ['all failures', retryAllFailures],
    ['listed tasks', ({ client, ids }) => Array.fromAsync(client.each('retry', ids))],
  ]),
)('a retry of %s ends at a temporary rejection that later tasks would overtake', async (_, retry) => {
  const queue = await deadQueue()
  vi.spyOn(bed.node, 'retry').mockRejectedValueOnce(new CarillonError('NOT_OWNER', 'No node has responded.'))
  await expect(retry(queue)).rejects.toMatchObject({ code: 'NOT_OWNER' })
  await retry(queue)
  expect(await queue.order()).toEqual(NUMBERS)
})

test.each([false, true])(
  "the dashboard's retry of selected runs keeps the order (edited: %s)",
  async edits => {
    const numbers = NUMBERS.slice(0, 40)
    const { order, ids, client } = await deadQueue(numbers)
    const runs = (await Promise.all(ids.map(id => bed.node.runs(id)))).flat()
    const { started } = await redrive(
      client,
      runs,
      edits ? payload => ({ ...payload, isCorrected: true }) : undefined,
    )
    expect([started.length, await order()]).toEqual([40, numbers])
  },
)

test('a cancellation of listed tasks starts none of them', async () => {
  const started: unknown[] = []
  const post = ({ payload, signal }) =>
    new Promise(resolve => signal.addEventListener('abort', resolve, started.push(payload) && {}))
  bed = await ApiFixture.open({ log: false, handlers: { post } })
  const tasks = await bed.node.schedule(
    NUMBERS.slice(0, 200).map(n => ({ name: 'post', tenant: 'a', inOrder: true, payload: n })),
  )
  await expect.poll(() => started).toEqual([0])
  const cancel = vi.spyOn(bed.node, 'cancel')
  const ids = tasks.map(({ id }) => id)
  expect((await bed.request('POST', '/v1/each/cancel', ids)).body).toEqual({ done: 200, refused: [] })
  expect(cancel.mock.calls.map(([id]) => id)).toEqual(ids.toReversed())
  expect(started).toEqual([0])
})
