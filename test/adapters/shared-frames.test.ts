import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../sim/seeded-random.ts'
import {
  allocateFrameRing,
  type FrameMessage,
  SharedFrameReader,
  SharedFrameWriter,
} from '../../src/adapters/workers/shared-frames.ts'
import { ByteReader } from '../../src/lib/bytes.ts'
import { MESSAGE } from '../../src/model/wire/frame.ts'

/** Creates a writer and a reader. The test delivers the messages between them. */
function pair(): {
  writer: SharedFrameWriter
  reader: SharedFrameReader
  messages: FrameMessage[]
  frames: Uint8Array[]
} {
  const memory = allocateFrameRing()
  const messages: FrameMessage[] = []
  const frames: Uint8Array[] = []
  const writer = new SharedFrameWriter(memory, message => void messages.push(message))
  const reader = new SharedFrameReader(memory, bytes => void frames.push(bytes))
  return { writer, reader, messages, frames }
}

describe('shared frames', () => {
  test.each([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])(
    'arrive whole and in order, however long they are and however late the reader is (seed %i)',
    seed => {
      const random = new SeededRandom(seed)
      const { writer, reader, messages, frames } = pair()
      const sent: Buffer[] = []
      for (let i = 0; i < 3000; i++) {
        const length = Math.floor(random.float() < 0.02 ? random.float() * 20_000 : random.float() * 100)
        const bytes = Buffer.alloc(length, i)
        sent.push(bytes)
        writer.send(Uint8Array.from(bytes))
        if (random.float() < 0.05) for (const message of messages.splice(0)) reader.message(message)
      }
      for (const message of messages.splice(0)) reader.message(message)
      expect(Buffer.concat(frames).equals(Buffer.concat(sent))).toBe(true)
      expect(frames[0]?.length).toBe(sent[0]?.length)
    },
  )

  test('wake the reader only once until it reads', () => {
    const { writer, reader, messages, frames } = pair()
    for (let i = 0; i < 11; i++) writer.send(Uint8Array.of(i))
    expect(messages).toEqual([{ number: 0, bytes: Uint8Array.of(0) }, null])
    for (const message of messages.splice(0)) reader.message(message)
    expect(frames.map(({ length }) => length)).toEqual([1, 10])
    writer.send(Uint8Array.of(11))
    expect(messages).toEqual([null])
  })

  test('remain readable after the thread exits and identify the last started run', () => {
    const { writer, reader, frames } = pair()
    reader.end()
    expect(frames).toEqual([])
    for (let i = 0; i < 3; i++) writer.send(Uint8Array.of(i))
    writer.noteStart(2 ** 40, 1234.5)
    // The first came by message, which has not arrived.
    reader.message({ number: 0, bytes: Uint8Array.of(0) })
    reader.end()
    const [, , start] = frames as [Uint8Array, Uint8Array, Uint8Array]
    expect(frames[1]).toEqual(Uint8Array.of(1, 2))
    const told = new ByteReader(start)
    expect([told.u8(), told.varuint(), told.f64(), told.remaining]).toEqual([
      MESSAGE.started,
      2 ** 40,
      1234.5,
      0,
    ])
  })
})
