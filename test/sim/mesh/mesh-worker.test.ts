/** Tests the simulated worker against engines that each dispatch one run. */

import { expect, test } from 'vitest'
import { type ChannelEnd, channelPair } from '../../../sim/channel.ts'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import type { TaskNode } from '../../../sim/mesh/tasks/engine-link.ts'
import { MeshWorker } from '../../../sim/mesh/tasks/mesh-worker.ts'
import { TaskHistory } from '../../../sim/mesh/tasks/task-history.ts'
import { SimulatedProcess } from '../../../sim/process.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { Trace } from '../../../sim/trace.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { ByteWriter } from '../../../src/lib/bytes.ts'
import { MESSAGE } from '../../../src/model/wire/frame.ts'
import { writeRun } from '../../../src/model/wire/worker-protocol.ts'

function runs(taskId: string): Uint8Array {
  const out = new ByteWriter(64)
  out.u8(MESSAGE.runs)
  out.varuint(1)
  const run = { handle: 1, handler: 0, taskId, life: 1, firstLife: true, scheduledAt: 0, attempt: 1 }
  writeRun(out, { ...run, wantsStarted: false, fence: undefined, priority: 0 }, new Uint8Array(0), 0, 0)
  return out.take()
}

test('a run dispatched by a dying node is not confused with runs of its next incarnation', async () => {
  const clock = new VirtualClock()
  const trace = new Trace(clock, {})
  const random = new SeededRandom(1)
  const history = new MeshHistory(clock)
  const tasks = new TaskHistory(clock.wallOffset)
  const engines: ChannelEnd[] = []
  const node: TaskNode = {
    ...{ number: 0, name: 'n0', life: 1 },
    wallNow: () => clock.now(),
    ownerOf: () => undefined,
    attach: process => {
      const ports = { clock, random, latencyMs: () => 2 }
      const [ours, theirs] = channelPair(ports, new SimulatedProcess(clock, trace), process)
      ours.start({ frame: () => {}, closed: () => {} })
      engines.push(ours)
      return theirs
    },
  }
  const worker = new MeshWorker(node, { clock, random, trace, history, tasks }, false)
  worker.connect()
  engines[0]?.send(runs('a'))
  engines[0]?.cut()
  worker.nodeEnded(false)
  // The node restarts before the worker notices the crash.
  worker.connect()
  await clock.advanceBy(2)
  engines.at(-1)?.send(runs('b'))
  await clock.advanceBy(100)
  expect(history.faults).toEqual([])
  const ends = ['a', 'b'].map(id => tasks.taskLog(id).attempts.map(({ end }) => end))
  expect(ends).toEqual([['orphaned'], ['completed']])
})
