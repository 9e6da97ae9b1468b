/**
 * Reduces the per-message cost of libp2p's TCP, Noise and yamux layers. This code patches private fields, so those
 * packages are pinned to exact versions.
 */

import { createSecretKey, getCiphers, type KeyObject } from 'node:crypto'
import { Socket } from 'node:net'
import { noise } from '@chainsafe/libp2p-noise'
import { asCrypto, defaultCrypto, nodeCrypto } from '@chainsafe/libp2p-noise/crypto'

/** The part of libp2p's TCP connection that is used. */
interface SocketConnection {
  socket?: unknown
  sendData(chunks: Iterable<Uint8Array> & { readonly byteLength: number }): {
    readonly sentBytes: number
    readonly canSendMore: boolean
  }
}

/**
 * Coalesces one turn's writes on the raw TCP connection. libp2p writes each message and its length prefix separately,
 * and each write costs a system call, a packet and a wake-up of the peer.
 */
export function coalesceWrites(raw: object): void {
  const connection = raw as SocketConnection
  const { socket } = connection
  if (!(socket instanceof Socket)) throw new TypeError('the libp2p connection has no TCP socket')
  let isCorked = false
  const release = (): void => {
    isCorked = false
    socket.uncork()
  }
  connection.sendData = chunks => {
    if (!isCorked) {
      isCorked = true
      socket.cork()
      process.nextTick(release)
    }
    for (const chunk of chunks) socket.write(chunk)
    // Flush a full buffer before the turn ends. The kernel usually accepts all of the data immediately.
    if (socket.writableNeedDrain) {
      socket.uncork()
      socket.cork()
    }
    return {
      sentBytes: chunks.byteLength,
      canSendMore: !socket.writableNeedDrain || socket.writableLength === 0,
    }
  }
}

/** Returns the local IP address of a raw connection's socket, which libp2p does not expose. */
export function localHostOf(raw: object): string {
  const { socket } = raw as SocketConnection
  return (socket instanceof Socket && socket.localAddress) || ''
}

/** The message size from which Node's native cipher is faster than the WebAssembly cipher. Bun has no native one. */
const NATIVE_CIPHER_BYTES_MIN = getCiphers().includes('chacha20-poly1305') ? 1200 : Number.POSITIVE_INFINITY

/**
 * Creates a Noise encrypter that avoids internal exceptions, whose stack traces cost more than the encryption. For each
 * long message, Node throws and catches one while checking whether a raw key is a KeyObject. The length decoder throws
 * another at the end of its buffer.
 */
export function noiseWithoutThrows(): ReturnType<typeof noise> {
  const keys = new WeakMap<Uint8Array, KeyObject>()
  const objectOf = (bytes: Uint8Array): Uint8Array => {
    if (!keys.has(bytes)) keys.set(bytes, createSecretKey(bytes))
    // The cast is safe, because Noise only passes the key to Node's cipher.
    return keys.get(bytes) as unknown as Uint8Array
  }
  const create = noise({
    crypto: {
      ...defaultCrypto,
      chaCha20Poly1305Encrypt: (text, nonce, ad, key) =>
        text.byteLength < NATIVE_CIPHER_BYTES_MIN
          ? asCrypto.chaCha20Poly1305Encrypt(text, nonce, ad, key)
          : nodeCrypto.chaCha20Poly1305Encrypt(text, nonce, ad, objectOf(key)),
      chaCha20Poly1305Decrypt: (text, nonce, ad, key, into) =>
        text.byteLength < NATIVE_CIPHER_BYTES_MIN
          ? asCrypto.chaCha20Poly1305Decrypt(text, nonce, ad, key, into)
          : nodeCrypto.chaCha20Poly1305Decrypt(text, nonce, ad, objectOf(key)),
    },
  })
  return components => {
    const encrypter = create(components)
    for (const side of ['secureInbound', 'secureOutbound'] as const) {
      const secure = encrypter[side].bind(encrypter)
      encrypter[side] = (connection, options) => secure(connection, options).then(optimizeReads)
    }
    return encrypter
  }
}

/** The private fields that a Noise stream uses for reading. */
interface NoiseStream {
  readonly decoder?: { lengthDecoder(bytes: { length: number; getUint16(at: number): number }): number }
  readonly handshake?: { decrypt(message: unknown): unknown }
  decrypt(message: { readonly byteLength: number }): unknown
}

const AUTH_TAG_BYTES = 16

function optimizeReads<T extends { readonly connection: object }>(secured: T): T {
  const stream = secured.connection as NoiseStream
  const { decoder, handshake } = stream
  if (decoder === undefined || handshake === undefined) return secured
  // Return 0 instead of throwing on an incomplete length prefix. The decoder then waits for more bytes.
  decoder.lengthDecoder = bytes => (bytes.length < 2 ? 0 : bytes.getUint16(0))
  // Decrypt the message directly. Noise's own method would first concatenate the chunks into an output buffer that
  // Node's cipher never uses.
  stream.decrypt = message => {
    if (message.byteLength < AUTH_TAG_BYTES)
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

const YAMUX_STATE_ESTABLISHED = 3

/**
 * Suppresses yamux window updates while at least half of the window remains. By default, yamux sends an update for
 * every frame, which costs as much as the frame itself. If yamux's private fields change, this does nothing and a test
 * fails.
 */
export function throttleWindowUpdates(raw: object): void {
  const window = raw as Partial<YamuxWindow>
  const update = window.sendWindowUpdate
  if (typeof update !== 'function' || typeof window.recvWindowCapacity !== 'number') return
  window.sendWindowUpdate = function (this: YamuxWindow): void {
    if (this.state !== YAMUX_STATE_ESTABLISHED || this.recvWindowCapacity < this.recvWindow / 2)
      update.call(this)
  }
}
