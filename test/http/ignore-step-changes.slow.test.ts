import { expect, onTestFinished, test } from 'vitest'
import { HttpClient } from '../../src/http/client.ts'
import type { Run } from '../../src/index.ts'
import { ApiFixture } from './api-fixture.ts'

const workflow = (step: string) => async (run: Run) => {
  const result = await run.step(step, () => step)
  await run.waitFor('approved')
  return result
}

test.each(['/v1/tasks/a/retry', '/v1/failures/retry'])(
  'POST %s resumes a blocked run with ignoreStepChanges',
  async path => {
    const bed = await ApiFixture.open({ log: false, handlers: { order: workflow('charge') } })
    onTestFinished(() => bed.close())
    const { node } = bed
    const latestRun = async () => (await node.runs('a'))[0]
    await node.schedule({ id: 'a', name: 'order' })
    await expect.poll(latestRun).toMatchObject({ state: 'waiting' })
    node.handle('order', workflow('renamed'))
    await node.send('a', 'approved')
    await expect.poll(latestRun).toMatchObject({ held: { at: 'renamed' } })

    expect((await bed.request('POST', path, { ignoreStepChanges: true })).status).toBe(200)
    await expect.poll(latestRun).toMatchObject({ state: 'completed', result: 'renamed' })
  },
)

function recordingClient(response: object) {
  const bodies: unknown[] = []
  const fetch: typeof globalThis.fetch = async (_, request) => {
    bodies.push(request?.body)
    return Response.json(response)
  }
  return { client: new HttpClient({ url: 'http://node.invalid', timeoutMs: 60_000, fetch }), bodies }
}

test('the client sends ignoreStepChanges in the body', async () => {
  const { client, bodies } = recordingClient({ id: 'a', run: 'a@1' })
  await client.retry('a', { ignoreStepChanges: true })
  expect(bodies).toEqual(['{"ignoreStepChanges":true}'])
})
