/** Lets an operator act on every kind of task in one state, and checks the effects once everything has been retried. */

import { expect } from 'vitest'
import { meshOf } from '../meshes.ts'
import { ACTIONS, bulk } from './actions.ts'
import { FIFO_ITEMS, handlersOf, LATER_TASKS, ONE_OFF_ITEMS, Service, tasksAt } from './shop.ts'

/** How long the tasks have been due when the service recovers. They are due a minute after the start. */
const STATES = {
  scheduled: { after: '1s' },
  running: { after: '90s', isSlow: true },
  retrying: { after: '90s' },
  'partly dead': { after: '210s' },
  dead: { after: '2h30m' },
}

export const COMBINATIONS = Object.keys(ACTIONS).flatMap(action =>
  Object.keys(STATES).map(state => [action, state]),
)

export const ONE_STATE_PER_ACTION = Object.keys(ACTIONS).map((action, i) => {
  const states = Object.keys(STATES)
  return [action, states[i % states.length]]
})

export async function checkIncident(actionName: string, stateName: string, nodes: number): Promise<void> {
  const [action, state] = [ACTIONS[actionName], STATES[stateName]]
  const service = new Service()
  const mesh = await meshOf({
    nodes,
    seed: `${actionName} ${stateName}`,
    handlerMs: 30_000,
    handlers: handlersOf(service),
  })
  service.sleep = (duration, options) => mesh.sleep(duration, options)
  service.isSlow = state.isSlow === true
  await mesh.node.schedule(tasksAt(new Date(mesh.now + 60_000)))
  await mesh.advance(state.after)
  await mesh.node.schedule(LATER_TASKS)
  const recoveredAt = mesh.now
  service.isDown = false
  await action.act({ mesh, service })
  service.isSlow = false
  await mesh.advance('15m')
  // The second pass finds any dead letter whose work a replacement has already done.
  for (const _ of [1, 2]) {
    await bulk({ mesh }, 'retry', {})
    await mesh.advance('5m')
  }
  expect(faultsOf(service, action, { nodes, recoveredAt })).toEqual([])
  if (action.ends) return
  const dead = await Array.fromAsync(mesh.node.tasks({ state: 'dead' }))
  // These are at-most-once, have a task for each host, or belong to earlier occurrences.
  expect(dead.map(({ id }) => id).filter(id => !/^(at-most-once|every-host$|recurring)/.test(id))).toEqual([])
}

function faultsOf(service: Service, { ends = false, reorders = false }, { nodes, recoveredAt }): string[] {
  const faults: string[] = []
  const items = new Set([...ONE_OFF_ITEMS, ...service.effects.map(({ item }) => item)])
  for (const item of items) {
    const expected = item.includes('host') ? nodes : 1
    const charges = service.count('charge', item)
    const mayBeUndone = ends || item === 'at-most-once'
    if (charges > expected || (charges < expected && !mayBeUndone))
      faults.push(`${item} was charged ${charges} times`)
    for (const step of ['reserve', 'hold']) {
      const [done, undone, finished] = [step, `undo ${step}`, `finish ${step}`].map(what =>
        service.count(what, item),
      )
      if (finished > 1) faults.push(`${item} finished ${finished} times`)
      const hasUndo = step === 'hold' || /^(saga|late-undo|strict-)/.test(item)
      if (hasUndo ? done - undone !== finished : done > 1)
        faults.push(`${item} has ${done} times "${step}", ${undone} undone and ${finished} finished`)
    }
  }
  const posted = service.effects.map(({ item }) => item).filter(item => FIFO_ITEMS.includes(item))
  if (!reorders && !isInOrder(posted)) faults.push(`the FIFO tasks ran as ${posted}`)
  const repeated = [...items].filter(item => Number(item.split('@')[1]) < recoveredAt - 3_600_000)
  if (!reorders && repeated.length > 0) faults.push(`old occurrences ran again: ${repeated}`)
  return faults
}

/** A dead letter does not block its queue. The dead letters therefore form one sequence, and the other tasks another. */
function isInOrder(posted: readonly string[]): boolean {
  const numbers = posted.map(item => FIFO_ITEMS.indexOf(item))
  const [first = 0] = numbers
  const isConsecutive = (list: number[]) => list.every((n, i) => n === (list[0] as number) + i)
  return isConsecutive(numbers.filter(n => n >= first)) && isConsecutive(numbers.filter(n => n < first))
}
