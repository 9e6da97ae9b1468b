/** Makes a message cheaper in each of libp2p's layers: TCP, Noise, yamux. It reaches into fields that they don't declare, so their versions are pinned. */

import { createSecretKey, type KeyObject } from 'node:crypto'
import { Socket } from 'node:net'
import { noise } from '@chainsafe/libp2p-noise'
import { asCrypto, defaultCrypto, nodeCrypto } from '@chainsafe/libp2p-noise/crypto'

/** The part of libp2p's TCP connection that is used. */
interface SocketConnection {
  socket?: unknown
  sendData(pieces: Iterable<Uint8Array> & { readonly byteLength: number }): {
    readonly sentBytes: number
    readonly canSendMore: boolean
  }
}

/**
 * Joins all writes of a turn to one peer. libp2p writes each message separately, and the two bytes of its length too:
 * each write costs a system call, a packet, and a wake-up at the peer. `raw`: a connection of libp2p's before it is
 * encrypted.
 */
export function gatherWrites(raw: object): void {
  const connection = raw as SocketConnection
  const { socket } = connection
  if (!(socket instanceof Socket)) throw new TypeError('the libp2p connection has no TCP socket')
  let isGathering = false
  const release = (): void => {
    isGathering = false
    socket.uncork()
  }
  connection.sendData = pieces => {
    if (!isGathering) {
      isGathering = true
      socket.cork()
      process.nextTick(release)
    }
    for (const piece of pieces) socket.write(piece)
    // So much data is sent before the end of the turn; mostly the system takes all of it at once.
    if (socket.writableNeedDrain) {
      socket.uncork()
      socket.cork()
    }
    return {
      sentBytes: pieces.byteLength,
      canSendMore: !socket.writableNeedDrain || socket.writableLength === 0,
    }
  }
}

/** From this length on Node's cipher is faster than the one in WebAssembly, bytes. */
const NATIVE_BYTES_MIN = 1200

/**
 * Noise as it comes makes errors for each long message, and catches them: their stacks cost more than its encryption. Node
 * asks in that way whether a key in bytes is an object, and so the reader of lengths finds the end of its buffer.
 */
export function noiseWithoutThrows(): ReturnType<typeof noise> {
  const keys = new WeakMap<Uint8Array, KeyObject>()
  const objectOf = (bytes: Uint8Array): Uint8Array => {
    if (!keys.has(bytes)) keys.set(bytes, createSecretKey(bytes))
    // Noise only hands it to Node's cipher.
    return keys.get(bytes) as unknown as Uint8Array
  }
  const create = noise({
    crypto: {
      ...defaultCrypto,
      chaCha20Poly1305Encrypt: (text, nonce, ad, key) =>
        text.byteLength < NATIVE_BYTES_MIN
          ? asCrypto.chaCha20Poly1305Encrypt(text, nonce, ad, key)
          : nodeCrypto.chaCha20Poly1305Encrypt(text, nonce, ad, objectOf(key)),
      chaCha20Poly1305Decrypt: (text, nonce, ad, key, into) =>
        text.byteLength < NATIVE_BYTES_MIN
          ? asCrypto.chaCha20Poly1305Decrypt(text, nonce, ad, key, into)
          : nodeCrypto.chaCha20Poly1305Decrypt(text, nonce, ad, objectOf(key)),
    },
  })
  return components => {
    const encrypter = create(components)
    for (const side of ['secureInbound', 'secureOutbound'] as const) {
      const secure = encrypter[side].bind(encrypter)
      encrypter[side] = (connection, options) => secure(connection, options).then(readLeanly)
    }
    return encrypter
  }
}

/** The fields of Noise's streams that read. */
interface NoiseStream {
  readonly decoder?: { lengthDecoder(bytes: { length: number; getUint16(at: number): number }): number }
  readonly handshake?: { decrypt(message: unknown): unknown }
  decrypt(message: { readonly byteLength: number }): unknown
}

const TAG_BYTES = 16

function readLeanly<T extends { readonly connection: object }>(secured: T): T {
  const stream = secured.connection as NoiseStream
  const { decoder, handshake } = stream
  if (decoder === undefined || handshake === undefined) return secured
  // Without its two bytes a length is 0, and the reader waits for these.
  decoder.lengthDecoder = bytes => (bytes.length < 2 ? 0 : bytes.getUint16(0))
  // Noise would first join the pieces of a message, as room for its text, which Node's cipher does not use.
  stream.decrypt = message => {
    if (message.byteLength < TAG_BYTES)
      throw new RangeError('the encrypted message has no authentication tag')
    return handshake.decrypt(message)
  }
  return secured
}

/** The fields of yamux's streams that libp2p does not declare. */
interface YamuxWindow {
  readonly state: number
  readonly recvWindow: number
  readonly recvWindowCapacity: number
  sendWindowUpdate(): void
}

const ESTABLISHED = 3

/**
 * Yamux answers each frame that it reads with a window update, which costs as much encryption, writing and waking as the
 * frame itself. While half of the window is left, no sender waits for one. A yamux with other fields is left unchanged; a
 * test notices.
 */
export function updateWindowRarely(raw: object): void {
  const window = raw as Partial<YamuxWindow>
  const update = window.sendWindowUpdate
  if (typeof update !== 'function' || typeof window.recvWindowCapacity !== 'number') return
  window.sendWindowUpdate = function (this: YamuxWindow): void {
    if (this.state !== ESTABLISHED || this.recvWindowCapacity < this.recvWindow / 2) update.call(this)
  }
}
