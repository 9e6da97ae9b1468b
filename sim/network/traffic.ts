/** Traffic counters of one host, per channel and across process restarts. */

import type { NetworkChannel } from '../../src/ports/network.ts'

/**
 * Protocol overhead of a single frame: IP 20, TCP with timestamps 32, Noise length and tag 18, yamux header 12.
 * Batching, retransmissions and acknowledgements are ignored.
 */
export const FRAME_OVERHEAD_BYTES = 82

interface ChannelTraffic {
  sentFrames: number
  /** All byte counts include the protocol overhead. */
  sentBytes: number
  receivedFrames: number
  receivedBytes: number
  /** Outgoing frames that were lost. On reliable channels, each lost retransmission also counts. */
  lostFrames: number
}

export class Traffic {
  readonly channels: Readonly<Record<NetworkChannel, ChannelTraffic>> = {
    liveness: zeroCounters(),
    replication: zeroCounters(),
    bulk: zeroCounters(),
    calls: zeroCounters(),
  }
  /** Number of outgoing connection attempts. */
  dials = 0

  sent(channel: NetworkChannel, bytes: number): void {
    const traffic = this.channels[channel]
    traffic.sentFrames++
    traffic.sentBytes += bytes + FRAME_OVERHEAD_BYTES
  }

  received(channel: NetworkChannel, bytes: number): void {
    const traffic = this.channels[channel]
    traffic.receivedFrames++
    traffic.receivedBytes += bytes + FRAME_OVERHEAD_BYTES
  }

  lost(channel: NetworkChannel): void {
    this.channels[channel].lostFrames++
  }
}

function zeroCounters(): ChannelTraffic {
  return { sentFrames: 0, sentBytes: 0, receivedFrames: 0, receivedBytes: 0, lostFrames: 0 }
}
