import { expect, test } from 'vitest'
import { createHttpClient } from '../../src/http/index.ts'
import { parsedBody } from '../../src/http/parsed-body.ts'

test("a large double in the HTTP client's schedule() is accepted behind a body parser", async () => {
  let received: unknown
  const fetch: typeof globalThis.fetch = async (url, init) => {
    const request = new Request(url, init)
    const chunks = [...parsedBody({ body: await request.json() }, request.headers)]
    received = JSON.parse(Buffer.concat(chunks).toString())
    return Response.json({ tasks: [{ id: 'a', name: 'weigh', status: 'created', copies: 1 }] })
  }
  const client = createHttpClient({ url: 'http://node.invalid', token: 'token', repeatMs: 0, fetch })
  await client.schedule({ name: 'weigh', payload: 5.97e24 })
  expect(received).toEqual([{ name: 'weigh', payload: 5.97e24 }])
})
