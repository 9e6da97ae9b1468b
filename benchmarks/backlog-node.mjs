/**
 * A child process of the `backlog` benchmark, which stores or drains the tasks and sends its figures to the parent.
 * It is JavaScript and uses the built package, because stripping types would take memory from the cap.
 */

import { randomBytes } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'

const LIST_LENGTH = 500
const CONCURRENCY = 1000
const URGENT_INTERVAL_MS = 1000
const STALL_MS = 120_000

const { phase, entry, storage, count, tenants, payloadBytes } = JSON.parse(process.argv[2])
process.on('disconnect', () => process.exit())
const { createNode } = await import(entry)
const node = await createNode({ ...storage, log: false })
const [startMs, cpuBefore] = [performance.now(), process.cpuUsage()]
const urgentMs = await (phase === 'store' ? store() : drain())
const { user, system } = process.cpuUsage(cpuBefore)
process.send({ startMs, ms: performance.now() - startMs, cpuUs: user + system, urgentMs })

function scheduleUrgent(payload) {
  return node.schedule({ name: 'work', priority: 100, tenant: 'tenant-0', payload })
}

async function store() {
  for (let from = 0; from < count; from += LIST_LENGTH) {
    const text = randomBytes(LIST_LENGTH * payloadBytes * 0.75).toString('base64')
    const tasks = Array.from({ length: Math.min(LIST_LENGTH, count - from) }, (_, i) => ({
      name: 'work',
      tenant: `tenant-${(from + i) % tenants}`,
      payload: { n: from + i, text: text.slice(i * payloadBytes, (i + 1) * payloadBytes) },
    }))
    await node.schedule(tasks)
    // In the middle of the backlog, the task is neither among the oldest nor still in the journal.
    if (from <= count / 2 && count / 2 < from + LIST_LENGTH) await scheduleUrgent({})
  }
  return []
}

/** Returns the delays of the urgent tasks. The first is that of the stored one, from the worker's registration. */
async function drain() {
  const started = new Uint8Array(Math.ceil(count / 8))
  const delays = [undefined]
  let [distinct, expected] = [0, count + 1]
  function work({ payload: { n, at } }) {
    if (at !== undefined) delays.push(performance.now() - at)
    else if (n === undefined) delays[0] = performance.now() - startMs
    else if ((started[n >> 3] & (1 << (n & 7))) === 0) {
      started[n >> 3] |= 1 << (n & 7)
      distinct++
    }
  }
  await node.handle('work', work, { concurrency: CONCURRENCY })
  let [completed, progressAt, urgentAt] = [0, startMs, 0]
  while (completed < expected) {
    await sleep(distinct < count ? 50 : 5)
    const at = performance.now()
    if (distinct < count && at - urgentAt >= URGENT_INTERVAL_MS) {
      urgentAt = at
      expected++
      await scheduleUrgent({ at })
    }
    // Poll the status only at the end, so that polling is not part of the cost per task.
    const done = distinct < count ? distinct : (await node.status()).counters.completed
    if (done !== completed) [completed, progressAt] = [done, at]
    if (at - progressAt > STALL_MS) throw new Error(`The drain stalled after ${distinct} of ${count} tasks.`)
  }
  return delays
}
