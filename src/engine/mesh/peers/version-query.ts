/** Asks a node whether its version is supported. The connection handshake does not carry the version. */

import { ByteReader, ByteWriter, tryDecode } from '../../../lib/bytes.ts'
import { isSupportedPeer } from '../../../model/wire/capabilities.ts'
import { JSON_BYTES_MAX, MESSAGE, parseJson, readOwnedRanges } from '../../../model/wire/frame.ts'
import type { WorkerChannel } from '../../../ports/worker-channel.ts'

/** `unknown` means that the session ended, or that the node gave no valid response. */
export type VersionSupport = 'supported' | 'unsupported' | 'unknown'

/** Makes one call in a new client session, and closes the session. Calls `done` exactly once. */
export function queryVersion(channel: WorkerChannel, done: (support: VersionSupport) => void): void {
  let support: VersionSupport = 'unknown'
  channel.start({
    frame: bytes => {
      const response = tryDecode(() => readResponse(new ByteReader(bytes)))
      if (response === 'pending') return
      support = response ?? 'unknown'
      channel.close()
    },
    closed: () => done(support),
  })
  const out = new ByteWriter(64)
  out.u8(MESSAGE.call)
  out.varuint(1)
  out.utf8(JSON.stringify({ method: 'clock' }))
  channel.send(out.take())
}

/** Skips the events and the owned ranges that a node sends to each client. */
function readResponse(reader: ByteReader): VersionSupport | 'pending' {
  while (reader.remaining > 0) {
    const type = reader.u8()
    if (type === MESSAGE.event) reader.utf8(JSON_BYTES_MAX)
    else if (type === MESSAGE.near) readOwnedRanges(reader)
    else if (type !== MESSAGE.answer) return 'unknown'
    else {
      reader.varuint()
      if (reader.u8() !== 1) return 'unknown'
      const status = parseJson(reader.utf8(JSON_BYTES_MAX)) as { readonly capabilities?: unknown } | null
      const capabilities = Array.isArray(status?.capabilities) ? status.capabilities : undefined
      return isSupportedPeer(capabilities) ? 'supported' : 'unsupported'
    }
  }
  return 'pending'
}
