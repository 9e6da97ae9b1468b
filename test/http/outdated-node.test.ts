import { expect, test } from 'vitest'
import { HttpClient } from '../../src/http/client.ts'

function clientThatGets(code: string, message: string): HttpClient {
  const fetch = async () =>
    Response.json({ error: { code, message } }, { status: code === 'INVALID' ? 400 : 404 })
  return new HttpClient({ url: 'http://node.invalid', timeoutMs: 60_000, fetch })
}

const noRoute = clientThatGets('NOT_FOUND', 'The API has no route GET /v1/queues.')
const noField = (field: string): HttpClient => clientThatGets('INVALID', `${field} is not a known option.`)

test.each(
  Object.entries<() => Promise<unknown>>({
    queues: () => noRoute.queues(),
    pauseQueue: () => noRoute.pauseQueue('mail'),
    resumeQueue: () => noRoute.resumeQueue('mail'),
    'bulk.stop': () => noRoute.bulk.stop('bulk-1'),
    setLimit: () => noField('concurrency').setLimit('mail', { concurrency: 2 }),
    tasks: () => noField('queueState').tasks({ queueState: 'queued' }).next(),
    searchTasks: () => noField('failure').searchTasks({ failure: 'abc', text: 'x' }),
  }),
)('%s asks for an upgrade of an older node', async (_, call) => {
  await expect(call()).rejects.toMatchObject({
    code: 'CONFLICT',
    message: expect.stringContaining('Upgrade all nodes'),
  })
})

test('errors with other causes are unchanged', async () => {
  await expect(clientThatGets('NOT_FOUND', 'Cannot find it.').bulk.get('bulk-1')).rejects.toThrow(
    'Cannot find it.',
  )
  await expect(noField('rat').setLimit('mail', { rate: '1/s' })).rejects.toMatchObject({ code: 'INVALID' })
  await expect(noRoute.pauseQueue('')).rejects.toMatchObject({ code: 'INVALID', field: 'name' })
})
