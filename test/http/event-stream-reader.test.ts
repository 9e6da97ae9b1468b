import fc from 'fast-check'
import { expect, test } from 'vitest'
import { readServerSentEvents } from '../../src/http/client.ts'
import { runs } from '../support/tasks.ts'

const streamOf = (parts: readonly Uint8Array[]): ReadableStream<Uint8Array> =>
  new ReadableStream({
    start(controller) {
      for (const part of parts) controller.enqueue(part)
      controller.close()
    },
  })

async function read(parts: readonly Uint8Array[]): Promise<unknown[]> {
  const events: unknown[] = []
  for await (const event of readServerSentEvents(streamOf(parts))) events.push(event)
  return events
}

test('events are parsed across any chunk boundaries, line endings and comments', async () => {
  const values = fc.array(fc.jsonValue(), { maxLength: 5 })
  const ends = fc.constantFrom('\n', '\r\n', '\r')
  await fc.assert(
    fc.asyncProperty(values, ends, fc.array(fc.nat(400)), async (list, end, cuts) => {
      const text = list.map(value => `: a comment${end}data: ${JSON.stringify(value)}${end}${end}`).join('')
      const bytes = Buffer.from(`${text}:${end}`)
      const places = [0, ...cuts.filter(at => at < bytes.length).sort((a, b) => a - b), bytes.length]
      const parts = places.slice(1).map((to, i) => bytes.subarray(places[i], to))
      expect(await read(parts)).toEqual(list.map(value => JSON.parse(JSON.stringify(value))))
    }),
    runs(300),
  )
})

test('a silent stream times out with UNREACHABLE', async () => {
  const silent = readServerSentEvents(new ReadableStream(), 1)
  await expect(silent.next()).rejects.toMatchObject({ code: 'UNREACHABLE' })
})

test('malformed and oversized events are rejected', async () => {
  await expect(read([Buffer.from('data: {"a"\n\n')])).rejects.toMatchObject({ code: 'UNREACHABLE' })
  await expect(read([Buffer.alloc(2_000_000, 65)])).rejects.toMatchObject({ code: 'UNREACHABLE' })
})
