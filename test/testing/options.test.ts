/** Unknown options are rejected, because users would notice an ignored option too late. */

import { afterAll, expect, test } from 'vitest'
import { createTestMesh } from '../../testing/index.ts'

const mesh = await createTestMesh({ handlers: { mail: () => 1 } })
afterAll(() => mesh.close())
const node = mesh.node as never as Record<string, (...given: unknown[]) => unknown>

test.each<[string, unknown[], RegExp]>([
  ['schedule', [{ name: 'mail' }, { attempts: 3 }], /^attempts is not a known option/],
  ['schedule', [{ name: 'mail' }, { delay: 5000 }], /^delay is not a known option/],
  ['schedule', ['mail', { to: 'ann' }, { delay: 5000 }], /one object of task options, like \{ name: 'mail'/],
  ['handle', ['mail', () => 1, { teamSize: 5 }], /^teamSize is not a known option: write concurrency/],
  ['handle', ['mail', () => 1, 5], /^options is 5\. Expected an object \{ concurrency, /],
  [
    'handle',
    ['mail', { concurrency: 5 }, () => 1],
    /^handler is .*\. Expected a function\. Call handle\(name, handler, options\)/,
  ],
  ['trigger', ['id', { payload: 5 }], /^payload is not a known option: it is a task option/],
  ['trigger', ['id', { timeout: 5 }], /^timeout is not a known option: .* write signal: AbortSignal.timeout/],
  ['retry', ['id', { max: 5 }], /^max is not a known option/],
  ['cancel', ['id', true], /^options is true/],
  ['pause', ['id', { for: '1h' }], /^for is not a known option/],
  ['resume', ['id', { signal: 5 }], /^signal is 5/],
  ['task', ['id', { sginal: 5 }], /^sginal is not a known option. Did you mean signal\?/],
  ['runs', ['id', { max: 5 }], /^max is not a known option/],
  ['logs', ['id', { limit: 5 }], /^limit is not a known option/],
  ['status', [{ verbose: true }], /^verbose is not a known option/],
  ['token', [{ expires: '5m' }], /^expires is not a known option. Valid options: ttl, signal/],
  ['recover', [{}], /^acceptDuplicates is /],
  ['close', [{ timeout: 5 }], /^timeout is not a known option: write graceMs/],
])('%s(%o) is rejected', async (method, given, message) => {
  const call = async (): Promise<unknown> => node[method]?.(...given)
  await expect(call()).rejects.toMatchObject({
    code: 'INVALID',
    message: expect.stringMatching(message) as string,
  })
})

test('tasks() rejects an invalid filter', async () => {
  const first = async (filter: unknown): Promise<unknown> =>
    (mesh.node.tasks(filter as never) as AsyncGenerator).next()
  for (const filter of [null, 'mail', 5])
    await expect(first(filter)).rejects.toMatchObject({ code: 'INVALID', field: 'filter' })
  await expect(first({ tags: ['a'] })).rejects.toThrow('tags is not a known option. Did you mean tag?')
})
