import { afterEach, beforeEach, expect, test } from 'vitest'
import { IDS_PER_REQUEST_MAX } from '../../src/http/contract.ts'
import { ApiFixture } from './api-fixture.ts'

let bed: ApiFixture

beforeEach(async () => {
  bed = await ApiFixture.open({ log: false, handlers: { work: () => 'done' } })
  await bed.node.schedule(
    Array.from({ length: 120 }, (_, i) => ({ id: `t${i}`, name: 'work', every: '1h' })) as never,
  )
})
afterEach(() => bed.close())

const ids = Array.from({ length: 120 }, (_, i) => `t${i}`)

test('a single request pauses, resumes, triggers or cancels many tasks', async () => {
  const each = async (call: string) => (await bed.request('POST', `/v1/each/${call}`, ids)).body
  const paused = async () => (await bed.node.task('t119'))?.state === 'paused'
  expect(await each('pause')).toEqual({ done: 120, refused: [] })
  expect(await paused()).toBe(true)
  expect(await each('resume')).toEqual({ done: 120, refused: [] })
  expect(await paused()).toBe(false)
  expect(await each('trigger')).toEqual({ done: 120, refused: [] })
  await expect.poll(async () => (await bed.node.runs('t7', { limit: 1 }))[0]?.state).toBe('completed')
  expect(await each('cancel')).toEqual({ done: 120, refused: [] })
  expect(await bed.node.task('t0')).toBeNull()
})

test('a bulk request reports rejected ids and still applies the others', async () => {
  const { body } = await bed.request('POST', '/v1/each/pause', ['t1', 'nobody', 'not an id', 't2'])
  expect(body).toMatchObject({
    done: 2,
    refused: [
      { id: 'not an id', code: 'INVALID' },
      { id: 'nobody', code: 'NOT_FOUND' },
    ],
  })
  expect((await bed.node.task('t2'))?.state).toBe('paused')
})

test('a bulk request without a valid id list changes nothing', async () => {
  for (const body of [[], {}, [1], Array.from({ length: IDS_PER_REQUEST_MAX + 1 }, () => 't1')])
    expect((await bed.request('POST', '/v1/each/cancel', body)).status).toBe(400)
  expect(await bed.node.task('t1')).not.toBeNull()
})
