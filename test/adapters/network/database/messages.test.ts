import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../sim/seeded-random.ts'
import { nodeIdOf } from '../../../../src/adapters/network/credentials.ts'
import {
  type DatabaseMessage,
  decodeMessage,
  encodeMessage,
} from '../../../../src/adapters/network/database/messages.ts'
import { libp2pNode } from '../../../support/libp2p-nodes.ts'

const MESSAGES: readonly DatabaseMessage[] = [
  { kind: 'hello', connection: 2 ** 32 - 1, node: 'a', address: 'database:1' },
  { kind: 'welcome', connection: 7, node: 'b', address: 'database:2' },
  { kind: 'close', connection: 0 },
  { kind: 'data', connection: 1, number: 1, taken: [0, 1, 2 ** 40, 3, 4], frames: [] },
  {
    kind: 'data',
    connection: 1,
    number: 9,
    taken: [0, 0, 0, 0, 0],
    frames: [
      { channel: 3, frame: Uint8Array.of(1, 2, 3) },
      { channel: 0, frame: new Uint8Array(70_000) },
    ],
  },
]

test('messages round-trip, and decoded frames do not alias the input buffer', () => {
  for (const message of MESSAGES) {
    const bytes = encodeMessage(message)
    const read = decodeMessage(bytes)
    bytes.fill(255)
    expect(read).toEqual(message)
  }
})

test('decoding a corrupt message never throws', () => {
  const random = new SeededRandom(7)
  for (let run = 0; run < 20_000; run++) {
    const whole = encodeMessage(MESSAGES[run % 4] as DatabaseMessage)
    const bytes = whole.slice(0, Math.ceil(random.float() * whole.length))
    for (let times = run % 3; times > 0; times--)
      bytes[Math.floor(random.float() * bytes.length)] = Math.floor(random.float() * 256)
    decodeMessage(bytes)
  }
})

test('the database and libp2p transports derive the same node id', async () => {
  const key = Uint8Array.from({ length: 32 }, (_, at) => at * 7)
  expect(nodeIdOf(key)).toBe((await libp2pNode({ key })).self)
})
