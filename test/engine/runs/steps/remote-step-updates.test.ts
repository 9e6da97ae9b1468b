/** A local handler keeps receiving step updates after another node has become the owner of its task. */

import { beforeEach, expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import type { LiveRun } from '../../../../src/engine/runs/live-run.ts'
import { RemoteStepUpdates } from '../../../../src/engine/runs/steps/remote-step-updates.ts'
import { STEP_ENTRY_DEFAULTS, type StepEntry } from '../../../../src/model/task/steps/entries.ts'
import { Steps } from '../../../../src/model/task/steps/steps.ts'
import { decodeStepUpdate, encodeStepUpdate } from '../../../../src/model/wire/steps.ts'

let clock: VirtualClock
let news: RemoteStepUpdates
let run: LiveRun
let owned: boolean
/** The owner's step entries, or undefined if the owner does not respond. */
let far: StepEntry[] | undefined
let asked: number[]
let told: string[][]
let whileAsked: () => void

beforeEach(() => {
  clock = new VirtualClock()
  run = { place: 'sent', steps: new Steps(), record: { id: 'a', range: 3 } } as unknown as LiveRun
  ;[owned, far, asked, told] = [false, [], [], []]
  whileAsked = () => undefined
  news = new RemoteStepUpdates({
    clock,
    running: () => (run.place === 'sent' ? [run] : []),
    owns: () => owned,
    runId: ({ record }) => record.id,
    fetchUpdate: async (_, known) => {
      asked.push(known)
      whileAsked()
      if (far === undefined) throw new Error('nobody answers')
      return far.length > known
        ? Buffer.from(encodeStepUpdate({ committed: 0, entries: far })).toString('base64')
        : null
    },
    sendUpdate: (_, bytes) => told.push(decodeStepUpdate(bytes).entries.map(({ key }) => key)),
  })
})

function came(key: string): StepEntry {
  return { ...STEP_ENTRY_DEFAULTS, kind: 'child', key, state: 'done', order: 1, at: 5 }
}

test('step updates are polled while the run is local and the owner is remote', async () => {
  news.startPolling()
  await clock.advanceBy(3100)
  expect([asked, told]).toEqual([[0, 0, 0], []])
  far = [came('all/1')]
  await clock.advanceBy(3000)
  expect([asked, told]).toEqual([[0, 0, 0, 0, 1, 1], [['all/1']]])
  // This node is still a replica, so the next update arrives through replication.
  run.steps?.take(came('all/2'))
  await clock.advanceBy(1000)
  expect(told).toEqual([['all/1'], ['all/1', 'all/2']])
  owned = true
  await clock.advanceBy(10_000)
  expect([asked.length, clock.pending]).toEqual([7, 0])
})

test('polling continues after the owner fails to respond', async () => {
  far = undefined
  news.startPolling()
  await clock.advanceBy(2100)
  far = [came('all/1')]
  await clock.advanceBy(1000)
  expect(told).toEqual([['all/1']])
})

test('finished runs get no updates, and runs without steps are not polled', async () => {
  const { steps } = run
  far = [came('all/1')]
  whileAsked = () => Object.assign(run, { place: 'idle' })
  news.startPolling()
  await clock.advanceBy(5000)
  expect([asked, told, clock.pending]).toEqual([[0], [], 0])
  Object.assign(run, { place: 'sent', steps: undefined })
  whileAsked = () => undefined
  news.startPolling()
  await clock.advanceBy(5000)
  expect(asked).toEqual([0])
  Object.assign(run, { steps })
  await clock.advanceBy(1000)
  expect(told).toEqual([['all/1']])
})
