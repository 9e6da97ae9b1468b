/** Real networks on this machine's loopback, for tests. */

import { generateNodeKey } from '../../src/adapters/network/credentials.ts'
import { Libp2pNetwork } from '../../src/adapters/network/libp2p-network.ts'
import type { Libp2pNetworkOptions } from '../../src/adapters/network/options.ts'
import { SystemClock } from '../../src/adapters/system/system-clock.ts'
import { SystemRandom } from '../../src/adapters/system/system-random.ts'

export const SECRET = 'a secret that only tests know'
export const MESH = { name: 'test', secrets: [SECRET] } as const

export function libp2pNode(options: Partial<Libp2pNetworkOptions> = {}): Promise<Libp2pNetwork> {
  const ports = { clock: new SystemClock(), random: new SystemRandom() }
  return Libp2pNetwork.open(ports, { key: generateNodeKey(), mesh: MESH, listen: '127.0.0.1:0', ...options })
}
