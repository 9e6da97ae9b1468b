/**
 * The thread of a client: connects the user's thread with the mesh, over the real clock, randomness and network. It has no
 * store. Its first message says whether a node accepted the client, like that of the engine's thread.
 */

import { type MessagePort, workerData } from 'node:worker_threads'
import { DEFAULT_CLIENT_OPTIONS } from '../../engine/config.ts'
import { ClientProxy } from '../../engine/mesh/client/proxy.ts'
import { CarillonError } from '../../errors.ts'
import { wireError } from '../../model/wire/frame.ts'
import { type EntrySettings, type OpenedNetwork, openNetwork } from '../network/open-network.ts'
import { SystemClock } from '../system/system-clock.ts'
import { SystemRandom } from '../system/system-random.ts'
import { MessagePortChannel } from './channels.ts'
import type { EngineThreadReady } from './engine-thread.ts'

/** The data of a new client thread. */
export interface ClientThreadData {
  readonly port: MessagePort
  /** The mesh, and the addresses of its nodes. */
  readonly mesh: EntrySettings
  /** How long a first node may take to answer, ms. */
  readonly waitMs: number
}

async function run({ port, mesh, waitMs }: ClientThreadData): Promise<void> {
  let relay: ClientProxy | undefined
  let network: OpenedNetwork | undefined
  try {
    const refused = (code: string, line: string): void => relay?.refused(code, line)
    network = await openNetwork(
      { listen: undefined, advertise: undefined, movesPort: false, expect: undefined, ...mesh },
      {},
      refused,
    )
    const ports = { clock: new SystemClock(), random: new SystemRandom(), network: network.network }
    relay = new ClientProxy(ports, DEFAULT_CLIENT_OPTIONS, network.join)
    await relay.start(waitMs)
  } catch (error) {
    await network?.network.stop().catch(() => undefined)
    port.postMessage({ ready: false, error: wireError(error) } satisfies EngineThreadReady)
    port.close()
    process.exit()
  }
  port.postMessage({ ready: true } satisfies EngineThreadReady)
  relay.attach(new MessagePortChannel(port))
  await relay.stopped
  // Timers that libp2p leaves would keep the thread for another second.
  process.exit()
}

if (workerData === null)
  throw new CarillonError('UNSUPPORTED', 'client-thread cannot be run directly. Use createClient().')
run(workerData as ClientThreadData).catch((error: unknown) => {
  throw error
})
