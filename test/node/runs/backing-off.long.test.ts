import { expect, onTestFinished, test } from 'vitest'
import { createClient, createNode, type Node } from '../../../src/index.ts'
import call from '../../support/rate-limited-handler.ts'

const FILE = new URL('../../support/rate-limited-handler.ts', import.meta.url)

/** The error at which `backoff` gave up is non-retryable, so the breaker has counted only nine of the ten that it needs. */
async function failOnceMore(node: Node): Promise<void> {
  expect((await node.status()).limits).toEqual([])
  const task = await node.schedule({ name: 'call', retry: false })
  await expect(task.result()).rejects.toThrow('down')
}

test.each(['thread', 'process'] as const)(
  'RateLimitError, backoff and circuitBreaker apply in a %s',
  async run => {
    const node = await createNode({ store: 'memory', log: false })
    onTestFinished(() => node.close({ graceMs: 0 }))
    const errors: Error[] = []
    const backoff = (attempt: number, error: Error) => errors.push(error) > 0 && attempt < 10 && 0
    await node.handle('call', FILE, { run, concurrency: 1, backoff, circuitBreaker: true })
    const task = await node.schedule({ name: 'call', retry: { max: 20, base: '1h' } })
    await expect(task.result()).rejects.toThrow('after 10 attempts: down')
    expect(errors[0]).toMatchObject({ message: 'down', calls: 2 })
    await failOnceMore(node)
    expect((await node.status()).limits).toMatchObject([{ name: 'call', circuitOpen: true }])
  },
)

test("RateLimitError, backoff and circuitBreaker apply to a client's batch handler", async () => {
  const secret = 'a-secret-for-the-backing-off-tests'
  await using node = await createNode({
    store: 'memory',
    listen: '127.0.0.1:0',
    mesh: { secret, expect: 1 },
    log: false,
  })
  await using client = await createClient({ join: [String(node.address)], mesh: { secret } })
  const errors: Error[] = []
  const backoff = (attempt: number, error: Error) => errors.push(error) > 0 && attempt < 10 && 0
  client.handle('call', call, { batch: 5, backoff, circuitBreaker: true })
  const task = await client.schedule({ name: 'call', retry: { max: 20, base: '1h' } })
  await expect(task.result()).rejects.toThrow('after 10 attempts: down')
  expect(errors).toHaveLength(10)
  await failOnceMore(node)
  expect((await node.status()).limits).toMatchObject([{ name: 'call', circuitOpen: true }])
})
