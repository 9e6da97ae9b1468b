import { describe, expect, onTestFinished, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { generateNodeKey, nodeIdOf } from '../../../src/adapters/network/credentials.ts'
import { checkUniqueProcess } from '../../../src/adapters/network/duplicate-processes.ts'
import type { EncryptedLink } from '../../../src/adapters/network/libp2p.ts'
import { Libp2pNetwork } from '../../../src/adapters/network/libp2p-network.ts'
import { PeerConnection, type PeerConnectionHost } from '../../../src/adapters/network/peer-connection.ts'
import { SystemClock } from '../../../src/adapters/system/system-clock.ts'
import { SystemRandom } from '../../../src/adapters/system/system-random.ts'
import { MESH } from '../../support/libp2p-nodes.ts'

/** Long enough for a busy machine. */
const LIMITS = { probeMs: 8000, dialMs: 20_000, admissionMs: 20_000 }

/** A clock that can skip ahead, which makes a connection older without waiting. */
class SkippingClock extends SystemClock {
  skippedMs = 0

  override monotonic(): number {
    return super.monotonic() + this.skippedMs
  }
}

interface StartedNode {
  readonly network: Libp2pNetwork
  readonly clock: SkippingClock
  readonly address: string
  /** Connection events and rejections, in order. */
  readonly log: string[]
}

async function start(key: Uint8Array, leases = undefined): Promise<StartedNode> {
  const clock = new SkippingClock()
  const log: string[] = []
  const network = await Libp2pNetwork.open(
    { clock, random: new SystemRandom() },
    {
      key,
      leases,
      mesh: MESH,
      listen: '127.0.0.1:0',
      limits: LIMITS,
      refused: ({ code, byThem }) => log.push(`${code} ${byThem}`),
    },
  )
  onTestFinished(() => network.stop())
  await network.start({
    connected: () => log.push('connected'),
    disconnected: () => log.push('disconnected'),
    dialFailed: () => {},
    frame: () => {},
    drained: () => {},
  })
  return { network, clock, address: network.addresses[0] as string, log }
}

const WAIT = { timeout: 20_000 }
const [LOW, HIGH] = [generateNodeKey(), generateNodeKey()].sort((a, b) =>
  nodeIdOf(a) < nodeIdOf(b) ? -1 : 1,
) as [Uint8Array, Uint8Array]

test.each([
  ['lower', 'clone'],
  ['lower', 'peer'],
  ['higher', 'clone'],
  ['higher', 'peer'],
])('a clone with the %s ID does not displace its original when the %s dials', async (order, dialler) => {
  const [cloned, other] = order === 'lower' ? [LOW, HIGH] : [HIGH, LOW]
  const [peer, original, clone] = await Promise.all([start(other), start(cloned), start(cloned)])
  original.network.connect(peer.address)
  await expect.poll(() => [...peer.log, ...original.log], WAIT).toEqual(['connected', 'connected'])
  peer.clock.skippedMs = LIMITS.probeMs
  if (dialler === 'clone') clone.network.connect(peer.address)
  else peer.network.connect(clone.address)
  await expect.poll(() => clone.log, WAIT).toEqual(['STORE_ROLLED_BACK true'])
  expect(peer.log).toEqual(['connected', 'STORE_ROLLED_BACK false'])
  expect(original.log).toEqual(['connected'])

  await original.network.stop()
  await expect.poll(() => clone.log.at(-1), WAIT).toBe('connected')
})

describe.each([
  ['lower', 'dials'],
  ['lower', 'listens'],
  ['higher', 'dials'],
  ['higher', 'listens'],
])('a node with the %s ID that %s', (order, role) => {
  test.each([
    ['is admitted on the same database', ['a', 'b'], 'connected'],
    ['is rejected on a copy that still lists the original lease', ['a'], 'UNREACHABLE false'],
  ])('%s', async (_, held, event) => {
    const [key, otherKey] = order === 'lower' ? [LOW, HIGH] : [HIGH, LOW]
    const original = await start(otherKey, { origin: 'shop', token: 'a', heldTokens: async () => held })
    const node = await start(key, { origin: 'shop', token: 'b', heldTokens: async () => ['a', 'b'] })
    if (role === 'dials') node.network.connect(original.address)
    else original.network.connect(node.address)
    await expect.poll(() => original.log, WAIT).toEqual([event])
  })
})

/** Returns a connection that is up, and whose peer never answers. */
function silentConnection(clock: VirtualClock): PeerConnection {
  const facts = { id: 'old', address: undefined }
  const connection = new PeerConnection({} as EncryptedLink, facts, clock, {} as PeerConnectionHost)
  return Object.assign(connection, { state: 'up', upAt: clock.monotonic() })
}

test('a new connection may replace one that does not answer', async () => {
  const clock = new VirtualClock()
  const reason = checkUniqueProcess(silentConnection(clock), undefined, clock, LIMITS)
  await clock.advanceBy(LIMITS.probeMs)
  expect(await reason).toBeUndefined()
})

test('a recent connection that answers only delays the new connection', async () => {
  const clock = new VirtualClock()
  const current = Object.assign(silentConnection(clock), { probe: async () => true })
  expect(await checkUniqueProcess(current, undefined, clock, LIMITS)).toBe('not ready')
})
