/** Members with relays on a simulated network. Every node dials every other node. */

import { SimulatedSwitch } from '../../../sim/network/switch.ts'
import { SimulatedNetwork } from '../../../sim/network.ts'
import { SimulatedProcess } from '../../../sim/process.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Trace } from '../../../sim/trace.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { RELAY_LIMITS, RelayNetwork } from '../../../src/protocols/relay/relay-network.ts'
import { NetworkLog } from '../../support/network-log.ts'

export async function relayMesh(
  size,
  { seed = 1, limits = {}, blocked = [[0, 1]], conditions = undefined } = {},
) {
  const clock = new VirtualClock()
  const random = new SeededRandom(seed)
  const links = new SimulatedSwitch({ clock, random }, { conditions })
  const hosts = Array.from({ length: size }, (_, i) => links.host(`n${i}`))
  const block = (a, b) => links.partition([hosts[a]], [hosts[b]])
  const unblock = blocked.map(([a, b]) => block(a, b))
  let startCount = 0
  const startNode = number => {
    const process = new SimulatedProcess(clock, new Trace(clock, {}))
    const direct = new SimulatedNetwork(hosts[number], process, { self: `n${number}` })
    const ports = { clock: process.clock, random: random.fork(`start ${startCount++}`), network: direct }
    const network = new RelayNetwork(ports, { ...RELAY_LIMITS, ...limits })
    const log = new NetworkLog(network)
    const setMembers = (numbers, away = []) =>
      network.setMembers({
        members: numbers.map(i => ({ node: `n${i}`, state: away.includes(i) ? 'away' : 'live' })),
        isSuspect: () => false,
      })
    void log.start().then(() => {
      for (const host of hosts.slice(number + 1)) log.connect(host.address)
    })
    setMembers([...hosts.keys()])
    return { process, direct, network, log, setMembers }
  }
  const nodes = hosts.map((_, number) => startNode(number))
  return { clock, random, links, hosts, nodes, block, unblock, startNode }
}

/** A frame that holds its number. Its first byte is 1, as in a frame of the `calls` channel. */
export function numbered(number, length = 5) {
  const frame = Buffer.alloc(Math.max(5, length), 1)
  frame.writeUInt32LE(number, 1)
  return frame
}

export const numberOf = frame => Buffer.from(frame.buffer, frame.byteOffset, 5).readUInt32LE(1)
