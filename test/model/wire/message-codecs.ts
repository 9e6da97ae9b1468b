/** The codecs covered by recorded-messages.json, and helpers that compare decoded values. */

import { createHash } from 'node:crypto'
import { decodeAdmission, encodeAdmission } from '../../../src/adapters/network/admission-messages.ts'
import { readToken, writeToken } from '../../../src/adapters/network/join-token.ts'
import { ByteReader, ByteWriter } from '../../../src/lib/bytes.ts'
import { decode, encode, type Layout } from '../../../src/lib/layout.ts'
import { Actors } from '../../../src/model/task/versions.ts'
import { EPOCH_MESSAGE } from '../../../src/protocols/consensus/epoch-service.ts'
import { EPOCH_RESULTS, EPOCH_STEPS_LAYOUT, Epochs } from '../../../src/protocols/consensus/epochs.ts'
import { SNAPSHOT } from '../../../src/protocols/consensus/group.ts'
import { GENERATION } from '../../../src/protocols/consensus/group-disk.ts'
import { LOG_ENTRY_LAYOUT, RAFT_MESSAGE } from '../../../src/protocols/consensus/raft/messages.ts'
import { encodeGossipUpdate } from '../../../src/protocols/membership/member-codec.ts'
import {
  decodeMessage,
  type Envelope,
  encodeMessage,
  type OutgoingMessage,
} from '../../../src/protocols/membership/messages.ts'
import { readMessage, writeMessage } from '../../../src/protocols/replication/messages.ts'
import { decodeState, encodeState } from '../../../src/protocols/replication/state-codec.ts'
import type { VersionVector } from '../../../src/protocols/replication/version-vector.ts'

export interface Codec<T = never> {
  write(value: T): Uint8Array
  read(bytes: Uint8Array): unknown
}

export const START_IDS = [1, 2, 3].map(i => Uint8Array.of(i, 2, 3, 4, 5, 6, 7, 8))

const whole = <T>(layout: Layout<T>): Codec<T> => ({
  write: value => encode(layout, value),
  read: bytes => decode(layout, bytes),
})
/** Creates a codec that ignores trailing bytes. */
const leading = <T>(layout: Layout<T>): Codec<T> => ({
  ...whole(layout),
  read: bytes => layout.read(new ByteReader(bytes)),
})

export const CODECS: Readonly<Record<string, Codec>> = {
  membership: {
    write: ({ meshId, startId, message }: Envelope) => {
      const sent = 'news' in message ? { ...message, news: message.news.map(encodeGossipUpdate) } : message
      return encodeMessage(meshId, startId, sent as OutgoingMessage)
    },
    read: decodeMessage,
  },
  replication: {
    write: message => {
      const out = new ByteWriter()
      writeMessage(out, message, new Actors(START_IDS))
      return out.take()
    },
    read: bytes => readMessage(new ByteReader(bytes), new Actors(START_IDS)),
  },
  state: {
    write: state => encodeState(state, new Actors(START_IDS)),
    read: bytes => decodeState(bytes, new Actors(START_IDS)),
  },
  admission: { write: encodeAdmission, read: bytes => decodeAdmission(bytes.subarray(2)) },
  token: {
    write: token => Buffer.from(writeToken(token).slice('crl1.'.length), 'base64url'),
    read: bytes => readToken(`crl1.${Buffer.from(bytes).toString('base64url')}`),
  },
  raft: leading(RAFT_MESSAGE),
  entry: leading(LOG_ENTRY_LAYOUT),
  copy: leading(SNAPSHOT),
  generation: leading(GENERATION),
  epoch: leading(EPOCH_MESSAGE),
  steps: whole(EPOCH_STEPS_LAYOUT),
  answers: whole(EPOCH_RESULTS),
  epochs: { write: (epochs: Epochs) => epochs.encode(), read: Epochs.decode },
}

/** Converts a value to a JSON-compatible form with sorted keys. */
export function shown(value: unknown): unknown {
  if (value instanceof Uint8Array) return `0x${Buffer.from(value).toString('hex')}`
  if (typeof value === 'number') return Number.isFinite(value) ? value + 0 : String(value)
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value) || value instanceof Map) return [...value].map(shown)
  if ('encode' in value) return shown((value as Epochs).encode())
  if ('holes' in value) {
    const vector = value as VersionVector
    return shown([[...vector.dots()], vector.holes, vector.life])
  }
  if ('all' in value) return shown(value.all)
  const fields = Object.entries(value).filter(([, field]) => field !== undefined)
  return Object.fromEntries(
    fields.sort(([a], [b]) => (a < b ? -1 : 1)).map(([name, field]) => [name, shown(field)]),
  )
}

/** Returns the decoded value, or 'refused' if the codec rejects the bytes. */
export function verdictOf(codec: Codec, bytes: Uint8Array): unknown {
  try {
    return shown(withRecordedType(codec.read(bytes)))
  } catch (error) {
    const { name, code } = error as { name: string; code?: string }
    if (name === 'CorruptBytes' || code === 'INVALID') return 'refused'
    throw error
  }
}

/** The recording has the earlier names of two replication messages. The bytes contain no names. */
function withRecordedType(value) {
  const type = { deliver: 'relay', delivered: 'relayed' }[value?.type]
  return type === undefined ? value : { ...value, type }
}

/** Hashes the decode results for extended, truncated and mutated versions of the bytes. */
export function verdictsOnDamage(codec: Codec, bytes: Uint8Array): string {
  const damaged = [Uint8Array.of(...bytes, 0)]
  for (const [at, byte] of bytes.entries()) {
    damaged.push(bytes.slice(0, at))
    for (const other of [0, 2, 5, 17, 32, 128, 255, byte + 1]) damaged.push(bytes.with(at, other))
  }
  const verdicts = JSON.stringify(damaged.map(each => verdictOf(codec, each)))
  return createHash('sha256').update(verdicts).digest('hex').slice(0, 12)
}
