/**
 * The format of the messages that nodes exchange through a shared database (see network.ts).
 *
 *   header           u8 version, u8 kind, u32 connection number (chosen by the dialler)
 *   hello, welcome   u8 length and node ID, u8 length and address
 *   data             u32 sequence number, 5 f64 totals of bytes received (one per channel),
 *                    then for each frame: u8 channel, u32 length, frame
 *   close            no body
 */

import { ByteReader, ByteWriter, CorruptBytes, tryDecode } from '../../../lib/bytes.ts'
import type { NetworkChannel } from '../../../ports/network.ts'

/** The network's channels, plus one for publish/subscribe (see topics.ts). */
export type Channel = NetworkChannel | 'topics'
export const CHANNELS: readonly Channel[] = ['liveness', 'replication', 'bulk', 'calls', 'topics']
const VERSION = 1
const KINDS = ['hello', 'welcome', 'data', 'close'] as const
const TEXT_BYTES_MAX = 200
const HEAD_BYTES = 6 + 4 + 8 * CHANNELS.length
export const FRAME_HEAD_BYTES = 5

export interface ChannelFrame {
  readonly channel: number
  readonly frame: Uint8Array
}

export type DatabaseMessage =
  | {
      readonly kind: 'hello' | 'welcome'
      readonly connection: number
      readonly node: string
      readonly address: string
    }
  | {
      readonly kind: 'data'
      readonly connection: number
      readonly number: number
      /** Total bytes that the sender has received on each channel. */
      readonly taken: readonly number[]
      readonly frames: readonly ChannelFrame[]
    }
  | { readonly kind: 'close'; readonly connection: number }

export function encodeMessage(message: DatabaseMessage): Uint8Array {
  let bytes = HEAD_BYTES + 2 * TEXT_BYTES_MAX
  if (message.kind === 'data')
    for (const { frame } of message.frames) bytes += FRAME_HEAD_BYTES + frame.length
  const out = new ByteWriter(bytes)
  out.u8(VERSION)
  out.u8(KINDS.indexOf(message.kind))
  out.u32le(message.connection)
  if (message.kind === 'data') {
    out.u32le(message.number)
    for (const count of message.taken) out.f64(count)
    for (const { channel, frame } of message.frames) {
      out.u8(channel)
      out.u32le(frame.length)
      out.bytes(frame)
    }
  } else if (message.kind !== 'close') {
    out.ascii(message.node)
    out.ascii(message.address)
  }
  return out.take()
}

/** Returns undefined if the message is corrupt or has another version. */
export function decodeMessage(bytes: Uint8Array): DatabaseMessage | undefined {
  return tryDecode(() => {
    const reader = new ByteReader(bytes)
    if (reader.u8() !== VERSION)
      throw new CorruptBytes(`unsupported message version ${bytes[0]} (expected ${VERSION})`)
    const kind = KINDS[reader.u8()]
    const connection = reader.u32le()
    switch (kind) {
      case 'hello':
      case 'welcome':
        return { kind, connection, node: readNodeIdOrAddress(reader), address: readNodeIdOrAddress(reader) }
      case 'data': {
        const number = reader.u32le()
        const taken = CHANNELS.map(() => reader.f64())
        const frames: ChannelFrame[] = []
        while (reader.remaining > 0) {
          const channel = reader.u8()
          const length = reader.u32le()
          if (channel >= CHANNELS.length || length === 0)
            throw new CorruptBytes(`invalid frame header (channel ${channel}, length ${length})`)
          // Copy the frame, because the receiver takes ownership of its buffer.
          frames.push({ channel, frame: new Uint8Array(reader.bytes(length)) })
        }
        return { kind, connection, number, taken, frames }
      }
      case 'close':
        return { kind, connection }
      default:
        throw new CorruptBytes('unknown kind of connection message')
    }
  })
}

function readNodeIdOrAddress(reader: ByteReader): string {
  const text = reader.ascii()
  if (text.length === 0 || text.length > TEXT_BYTES_MAX)
    throw new CorruptBytes(
      `a node ID or address has ${text.length} characters (expected 1 to ${TEXT_BYTES_MAX})`,
    )
  return text
}

// --- Mailboxes, which store these messages in the database

/** The names of the instances' mailboxes begin with this prefix. Other mailboxes belong to engines, which hold a slot. */
export const INSTANCE_MAILBOX_PREFIX = 'i-'

export interface Message {
  /** The name of the sender's mailbox. */
  readonly from: string
  readonly bytes: Uint8Array
}

export interface OutgoingMessage {
  readonly to: string
  readonly bytes: Uint8Array
}

export interface MailboxInfo {
  readonly name: string
  /** Whether the mailbox's node has stopped renewing its lease. */
  readonly isSilent: boolean
}

/** Sends and receives messages for one mailbox. */
export interface Mailbox {
  /** Resolves once all messages are visible to their recipients. */
  send(messages: readonly OutgoingMessage[]): Promise<void>
  /** Waits a limited time for messages and returns them. A later call deletes them. */
  receive(): Promise<readonly Message[]>
  /**
   * Deletes messages addressed to nodes that have stopped. The database has no list of instances, so an instance's
   * mailbox deletes the messages for instances that were already stored at its previous call.
   */
  clear(): Promise<void>
  close(): Promise<void>
}

/**
 * A node's mailbox and the directory of other mailboxes. A node gets a new mailbox name at each start, so it never
 * reads messages meant for an earlier incarnation.
 *
 * Contract:
 * - Messages from one sender to one mailbox arrive in order. They may be duplicated, and a server crash may lose some.
 * - Errors are CarillonErrors. A call may be retried after a transient error (STORE_UNREACHABLE or STORE_FULL).
 */
export interface MessageTable extends Mailbox {
  /** The name of this node's mailbox. */
  readonly box: string
  /** Publishes this node's mailbox under the address. */
  open(address: string): Promise<void>
  /** Returns the mailboxes of all nodes that may still be running, including this node, by address. */
  boxes(): Promise<ReadonlyMap<string, MailboxInfo>>
  /**
   * Reports the mailboxes at least once a second, without extra queries. Each listing is at least as recent as
   * `queriedAt` (monotonic milliseconds). Returns a function that unsubscribes.
   */
  watch(watcher: (boxes: ReadonlyMap<string, MailboxInfo>, queriedAt: number) => void): () => void
}
