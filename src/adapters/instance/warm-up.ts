/**
 * Restarts a throwaway engine in memory. V8 compiles a function at its first call, which takes most of the time of an
 * engine's first startup. A successor pays for that here, while the current scheduler still answers calls.
 */

import { DEFAULT_OPTIONS } from '../../engine/config.ts'
import { Engine } from '../../engine/engine.ts'
import { Mesh } from '../../engine/mesh/mesh.ts'
import { NO_RETRY_ROUND } from '../../engine/requests/call-order.ts'
import { ByteReader, ByteWriter, hexOf } from '../../lib/bytes.ts'
import { readDefinition } from '../../model/task/change.ts'
import { CALLER_BYTES, type Definition, writeDefinition } from '../../model/task/definition.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Network } from '../../ports/network.ts'
import { nodeIdOf, SEED_BYTES } from '../network/credentials.ts'
import { FRAME_BYTES_MAX } from '../network/options.ts'
import { MemoryStore } from '../stores/memory-store.ts'
import { SystemRandom } from '../system/system-random.ts'
import type { Pause } from './pauses.ts'

const TASK_COUNT = 8
const STEP_MS_MAX = 5000
const OPTIONS = {
  store: { ...DEFAULT_OPTIONS.store, ranges: 16, isInDatabase: true },
  mesh: { ...DEFAULT_OPTIONS.mesh, replicas: 1, isAdoptable: true },
}
const NO_PEERS: Network = {
  self: 'warm-up',
  addresses: [],
  frameBytesMax: FRAME_BYTES_MAX,
  start: async () => undefined,
  connect: () => undefined,
  forget: () => undefined,
  isFirstContactPending: () => false,
  disconnect: () => undefined,
  send: () => false,
  stop: async () => undefined,
}

/** Keeps its data for the next engine. Its writes yield, because this thread also forwards the application's calls. */
class ReusableStore extends MemoryStore {
  override async write(...write: Parameters<MemoryStore['write']>): Promise<void> {
    await super.write(...write)
    await new Promise(resolve => setImmediate(resolve))
  }

  override async close(): Promise<void> {}
}

export async function warmUp(clock: Clock, pause: Pause): Promise<void> {
  // The first use of a key loads OpenSSL's decoders.
  nodeIdOf(new Uint8Array(SEED_BYTES))
  const store = new ReusableStore()
  await store.open()
  for (const boot of [1, 2]) {
    const engine = new Engine({ clock, random: new SystemRandom(), store, network: NO_PEERS, Mesh }, OPTIONS)
    // A failed engine leaves its calls unanswered, but rejects `stopped`.
    await Promise.race([exercise(engine, boot, pause), engine.stopped])
  }
}

/** Leaves records in both the index and the journal, so that the next engine reads each kind. */
async function exercise(engine: Engine, boot: number, pause: Pause): Promise<void> {
  await pause()
  await engine.start()
  await pause()
  await engine.mesh?.answer({ method: 'ready', waitMs: STEP_MS_MAX })
  await pause()
  await changeTasks(engine, `indexed-${boot}`)
  await pause()
  await engine.shutdown.flushJournal(engine.clock.monotonic() + STEP_MS_MAX)
  await changeTasks(engine, `journaled-${boot}`)
  await engine.stop(0)
}

async function changeTasks({ clock, ports, requests }: Engine, prefix: string): Promise<void> {
  const caller = ports.random.bytes(CALLER_BYTES)
  const now = clock.now()
  const definitions = Array.from({ length: TASK_COUNT }, (_, n): Definition => {
    const out = new ByteWriter()
    const task = {
      id: `${prefix}-${n}`,
      name: 'warm-up',
      isGenerated: false,
      ifAbsent: true,
      keyTtlMs: STEP_MS_MAX,
    }
    writeDefinition(
      out,
      { ...task, madeAt: now, schedule: { kind: 'at', at: now }, policyText: '', payload: '{}' },
      caller,
      n,
    )
    const bytes = out.take()
    return readDefinition(new ByteReader(bytes), bytes.length)
  })
  await new Promise(scheduled => requests.router.scheduleHere(definitions, 0, { scheduled }, NO_RETRY_ROUND))
  for (const [n, { id }] of definitions.slice(TASK_COUNT / 2).entries())
    await new Promise((resolve, reject) => {
      const responder = { answer: resolve, refuse: (_call: number, error: unknown) => reject(error) }
      requests.router.callHere(
        responder,
        n,
        { method: 'cancel', id, caller: hexOf(caller), n: TASK_COUNT + n, madeAt: now },
        NO_RETRY_ROUND,
      )
    })
}
