/** Tests how the transport chooses among several nodes. */

import { expect, test } from 'vitest'
import { Transport } from '../../src/http/transport.ts'

/** Creates a transport whose fake nodes respond with their own origin. URLs in `gone` are unreachable. */
function transportOf(
  urls: readonly string[],
  gone: ReadonlySet<string>,
): { transport: Transport; asked: string[] } {
  const asked: string[] = []
  const fetch = async (input: unknown): Promise<Response> => {
    const { origin } = new URL(String(input))
    asked.push(origin)
    if (gone.has(origin)) throw new TypeError('refused')
    return Response.json({ origin })
  }
  return {
    asked,
    transport: new Transport({
      url: urls,
      timeoutMs: 1000,
      repeatMs: 1000,
      fetch: fetch as typeof globalThis.fetch,
    }),
  }
}

const [A, B, C] = ['http://a', 'http://b', 'http://c'] as const
const ask = (transport: Transport): Promise<{ origin: string }> => transport.request('GET', '/v1/status')

test('concurrent failures advance the transport by only one node', async () => {
  const { transport, asked } = transportOf([A, B, C], new Set([A]))
  const answers = await Promise.all([ask(transport), ask(transport), ask(transport)])
  expect(answers).toEqual([{ origin: B }, { origin: B }, { origin: B }])
  expect(asked).toEqual([A, A, A, B, B, B])
})

test('the retry of an aborted write reuses its idempotency key', async () => {
  const keys: Array<string | null> = []
  const timeout = new AbortController()
  const fetch: typeof globalThis.fetch = async (_, init) => {
    if (keys.push(new Headers(init?.headers).get('idempotency-key')) > 1) return Response.json({})
    timeout.abort()
    throw timeout.signal.reason
  }
  const transport = new Transport({ url: A, timeoutMs: 1000, fetch })
  const write = (signal?: AbortSignal) => transport.request('POST', '/v1/tasks', { body: '{}', signal })
  await expect(write(timeout.signal)).rejects.toMatchObject({ code: 'ABORTED' })
  await write()
  await write()
  expect(keys.map(key => key === keys[0])).toEqual([true, true, false])
})

test('the transport keeps its current node when the URL list changes', async () => {
  const gone = new Set<string>([A])
  const { transport } = transportOf([A, B], gone)
  expect(await ask(transport)).toEqual({ origin: B })
  transport.useUrls([A, C, `${B}/`])
  expect(transport.url).toBe(B)
  expect(await ask(transport)).toEqual({ origin: B })
  gone.add(B)
  gone.delete(A)
  expect(await ask(transport)).toEqual({ origin: A })
  transport.useUrls([])
  expect(await ask(transport)).toEqual({ origin: A })
})
