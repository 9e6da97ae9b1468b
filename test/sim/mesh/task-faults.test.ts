/** A fault excuses a task only if it affected one of the task's nodes. */

import { expect, test } from 'vitest'
import { replicasOf } from '../../../sim/mesh/checkers/fault-queries.ts'
import { countLosses, hadFault, mayHaveSplitBrain } from '../../../sim/mesh/checkers/task-faults.ts'
import { RANGES } from '../../../sim/mesh/engine-node.ts'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { rangeOf } from '../../../src/lib/hash.ts'

const NODES = [0, 1, 2, 3, 4]
const STORES = NODES.map(node => ({ store: `${node}`, node: `n${node}`, state: 'live', zone: '', weight: 1 }))
const VIEW = { ranges: RANGES, replicas: 3, stores: STORES }
const REPLICAS = replicasOf(VIEW, rangeOf('a', RANGES)).map(Number)
const [GATEWAY, BYSTANDER] = NODES.filter(node => !REPLICAS.includes(node))
const TASK = { id: 'a', participants: [GATEWAY], isStrict: false }

function historyWith(fault, struck) {
  const history = new MeshHistory(new VirtualClock())
  for (const node of NODES) {
    history.starts.push({ at: 0, node, store: `${node}` })
    history.views.push({ at: 0, node, view: VIEW })
  }
  const others = fault === 'isolate' ? NODES.filter(node => node !== struck) : []
  history.injectedFaults.push({ fault, nodes: [struck], others, from: 50_000, to: 60_000 })
  return history
}

test.each(['isolate', 'pause'])('the fault "%s" counts only for its own node and time', fault => {
  for (const query of [hadFault, mayHaveSplitBrain]) {
    const excuses = (node, at, task = TASK) => query(historyWith(fault, node), task, at, at)
    expect(NODES.filter(node => !excuses(node, 55_000))).toEqual([BYSTANDER])
    expect(excuses(BYSTANDER, 55_000, { ...TASK, isStrict: true })).toBe(true)
    expect([40_000, 80_000].map(at => excuses(GATEWAY, at))).toEqual([false, false])
  }
})

test("a slow link allows two owners only after a false alarm about one of the task's nodes", () => {
  const history = historyWith('slow-links', GATEWAY)
  history.alarms.push({ at: 52_000, node: GATEWAY, about: BYSTANDER })
  expect(mayHaveSplitBrain(history, TASK, 55_000, 55_000)).toBe(false)
  history.alarms.push({ at: 53_000, node: GATEWAY, about: REPLICAS[0] })
  expect(mayHaveSplitBrain(history, TASK, 55_000, 55_000)).toBe(true)
})

test('an outage is one loss, however many nodes notice it', () => {
  const history = historyWith('isolate', GATEWAY)
  const losses = () => countLosses(history, TASK, 50_000, 60_000)
  for (const node of REPLICAS)
    for (const state of ['away', 'gone']) history.alarms.push({ at: 53_000, node, about: GATEWAY, state })
  expect(losses()).toBe(1)
  history.alarms.push({ at: 58_000, node: REPLICAS[0], about: GATEWAY, state: 'away' })
  expect(losses()).toBe(2)
})

test('a node that announces its graceful shutdown is no loss', () => {
  const history = historyWith('restart', GATEWAY)
  history.stops.push({ at: 50_000, node: GATEWAY, graceMs: 1000 })
  history.alarms.push({ at: 50_100, node: REPLICAS[0], about: GATEWAY, state: 'away' })
  expect(countLosses(history, TASK, 50_000, 60_000)).toBe(0)
})
