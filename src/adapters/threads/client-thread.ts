/**
 * The entry point of a client's network thread, which connects the application thread to the mesh. It has no store. As
 * with the engine thread, its first message reports whether startup succeeded.
 */

import { type MessagePort, parentPort, workerData } from 'node:worker_threads'
import { ClientProxy } from '../../engine/client/proxy.ts'
import { DEFAULT_CLIENT_OPTIONS } from '../../engine/config.ts'
import { CarillonError } from '../../errors.ts'
import { wireError } from '../../model/wire/frame.ts'
import { ClientCredentials } from '../network/credentials.ts'
import type { JoinSettings } from '../network/mesh-access.ts'
import { type OpenedNetwork, openNetwork } from '../network/open-network.ts'
import { memoryBudget } from '../system/memory-budget.ts'
import { isClockShifted } from '../system/native-time.ts'
import { SystemClock } from '../system/system-clock.ts'
import { SystemRandom } from '../system/system-random.ts'
import type { WatchdogRequest } from '../watchdog/messages.ts'
import { Watchdog } from '../watchdog/watchdog.ts'
import { AppChannel } from './app-channel.ts'
import type { EngineThreadReady } from './parent-thread.ts'
import type { LogLine } from './thread-data.ts'

/** The `workerData` of a client thread. */
export interface ClientThreadData {
  readonly port: MessagePort
  /** The mesh's credentials and node addresses. */
  readonly mesh: JoinSettings
  /** How long to wait for the first node to respond. */
  readonly waitMs: number
  /** The directory of the MESH_SECRET file. Without it, the secret from a join token is not saved. */
  readonly secretDir?: string | undefined
}

async function run({ port, mesh, waitMs, secretDir }: ClientThreadData): Promise<void> {
  const credentials = secretDir === undefined ? undefined : new ClientCredentials(secretDir)
  const log = (line: string): void => parentPort?.postMessage({ line } satisfies LogLine)
  let proxy: ClientProxy | undefined
  let network: OpenedNetwork | undefined
  let hasStarted = false
  try {
    const onRejected = (code: string, line: string): void => {
      // During startup, a rejected handshake becomes the startup error.
      if (hasStarted || code === 'STORE_FAILED') log(line)
      proxy?.refused(code, line)
    }
    network = await openNetwork(
      { listen: undefined, advertise: undefined, movesPort: false, expect: undefined, ...mesh },
      { credentials },
      onRejected,
    )
    const ports = { clock: new SystemClock(), random: new SystemRandom(), network: network.network, log }
    proxy = new ClientProxy(ports, DEFAULT_CLIENT_OPTIONS, network.join)
    await proxy.start(waitMs)
    await credentials?.saved
    hasStarted = true
  } catch (error) {
    await network?.network.stop().catch(() => undefined)
    port.postMessage({ ready: false, error: wireError(error) } satisfies EngineThreadReady)
    port.close()
    process.exit()
  }
  port.postMessage({ ready: true, isClockShifted } satisfies EngineThreadReady)
  const warn = (line: string): void => parentPort?.postMessage(line)
  proxy.attach(new AppChannel(port, memoryBudget().unreadEventBytesMax, warn))
  parentPort?.once('message', (request: WatchdogRequest) =>
    new Watchdog(request, {
      blocked: (incident, isOver) => {
        if (isOver) request.watchdog.postMessage(incident)
      },
    }).start(),
  )
  await proxy.stopped
  // Exit explicitly, because leftover libp2p timers would keep the thread alive for another second.
  process.exit()
}

if (workerData === null)
  throw new CarillonError('UNSUPPORTED', 'client-thread cannot be run directly. Use createClient().')
run(workerData as ClientThreadData).catch((error: unknown) => {
  throw error
})
