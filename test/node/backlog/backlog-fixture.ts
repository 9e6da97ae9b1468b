/** A node with a small memory budget, whose scan after a restart is slow. */

import { SimulatedStore } from '../../../sim/simulated-store.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { keysWithPrefix, META_KEY } from '../../../src/engine/store/keys.ts'
import { encodeMeta, readJournalStart } from '../../../src/engine/store/meta.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const OPTIONS = {
  ...SHORT_SEGMENTS,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 100 },
  backlogMax: 160,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 600, pageMax: 10 },
}
/** With this latency, the scan needs about 1 ms for each task. */
const READ_MS = 10

export const times = (length, make = _ => ({})) => Array.from({ length }, (_, i) => make(i))

export async function started() {
  const bed = new NodeFixture(OPTIONS, { concurrency: 1 })
  await bed.start()
  return bed
}

export async function fill(bed, tasks) {
  for (let at = 0; at < tasks.length; at += 20) {
    await bed.done(bed.node.schedule(tasks.slice(at, at + 20).map(task => ({ name: 'work', ...task }))))
    await bed.clock.advanceBy(2)
  }
}

/** Returns the duration of the startup. */
export async function restart(bed, how, downtimeMs = 0, whileDown = _ => undefined, startupMsMax = 1000) {
  if (how === 'crash') bed.crash()
  else await bed.stop()
  await bed.clock.advanceBy(downtimeMs)
  bed.disk.latencyMs = call => (call === 'read' ? READ_MS : 0.2)
  await whileDown(bed)
  const from = bed.now
  await bed.start(startupMsMax)
  return bed.now - from
}

/** Leaves the stopped node's store as version 0.6.0 does. Large writes become slow, so that the migration takes seconds. */
export async function removeLaneIndex(bed) {
  const store = new SimulatedStore(bed.disk)
  await bed.done(store.open())
  const journalFrom = readJournalStart(await bed.done(store.get(META_KEY)))
  const value = encodeMeta({ ...bed.engine.storage.store.identity.meta, journalFrom, lanesFrom: undefined })
  await bed.done(store.clear(keysWithPrefix('l')))
  await bed.done(store.write([{ type: 'put', key: META_KEY, value }], { sync: true }))
  await bed.done(store.close())
  bed.disk.latencyMs = (call, bytes) => (call === 'read' ? READ_MS : 0.2 + bytes / 100)
}

export function record(bed, name = 'work') {
  const payloads = []
  bed.handle(name, run => void payloads.push(run.payload))
  return payloads
}
