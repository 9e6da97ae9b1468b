/** Tests the order of results that arrive while a step is being committed. The test controls each commit. */

import { setImmediate as tick } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { RunSteps } from '../../../src/api/steps/run-steps.ts'
import type { StepsHost } from '../../../src/api/steps/step-options.ts'
import { jsonBody, STEP_ENTRY_DEFAULTS, type StepEntry } from '../../../src/model/task/steps/entries.ts'
import { CALL_NOTE_PREFIX, isWaitStartNote } from '../../../src/model/task/steps/notes.ts'
import { Steps } from '../../../src/model/task/steps/steps.ts'
import { decodeSteps, encodeStepUpdate } from '../../../src/model/wire/steps.ts'

function attempt(known?: Steps) {
  const said: StepEntry[] = []
  const state = { number: 0, hasLeft: false }
  const host = {
    id: 'a',
    signal: new AbortController().signal,
    isClaimed: true,
    handlerVersion: 1,
    source: '',
    handsOver: () => false,
    warn: () => undefined,
    now: () => 0,
    random: () => 0,
    defer: callback => void setImmediate(callback),
    // All timers fire immediately.
    setTimer(_, callback) {
      const timer = setImmediate(callback)
      return { cancel: () => clearImmediate(timer) }
    },
    sendSteps(bytes) {
      const { number, entries } = decodeSteps(bytes)
      state.number = Math.max(state.number, number)
      said.push(...entries.filter(({ key }) => !key.startsWith(CALL_NOTE_PREFIX)))
    },
    suspend: () => void Object.assign(state, { hasLeft: true }),
  } satisfies Partial<StepsHost>
  const run = new RunSteps(host as StepsHost, known)
  const settle = async (): Promise<void> => {
    for (let i = 0; i < 300; i++) await tick()
  }
  const commit = (): Promise<void> => {
    run.receiveUpdate(encodeStepUpdate({ committed: state.number, entries: [] }))
    return settle()
  }
  const send = (name: string): void => {
    const message = {
      ...STEP_ENTRY_DEFAULTS,
      kind: 'message',
      key: `${name}#1`,
      state: 'open',
      body: jsonBody(1),
    } as const
    run.receiveUpdate(encodeStepUpdate({ committed: 0, entries: [message] }))
  }
  return { run, said, state, settle, commit, send }
}

const fails = (): Promise<never> => Promise.reject(new Error('no'))

test.each([
  ['a sleep', (run: RunSteps) => run.sleep(1)],
  ['a message', (run: RunSteps) => run.waitFor('x')],
  ['the timeout of a wait', (run: RunSteps) => run.waitFor('never', { timeout: 0 })],
  ['an error', (run: RunSteps) => run.step('fails', fails)],
  ['the timeout of a step', (run: RunSteps) => run.step('slow', () => new Promise(() => {}), { timeout: 1 })],
])('%s settles after a step that finished earlier', async (_, other) => {
  const { run, settle, commit, send } = attempt()
  const got: string[] = []
  void run.step('first', async () => 1).then(() => got.push('step'))
  const note = (): number => got.push('other')
  void other(run).then(note, note)
  await Promise.resolve()
  send('x')
  await settle()
  expect(got).toEqual([])
  await commit()
  expect(got).toEqual(['step', 'other'])
})

test('a sleep settles after one commit, even while other steps run continuously', async () => {
  const { run, settle, commit } = attempt()
  let isOver = false
  for (const name of ['a', 'b'])
    void (async () => {
      while (!isOver) await run.step(name, async () => 1)
    })()
  void run.sleep(1).then(() => {
    isOver = true
  })
  await settle()
  await commit()
  expect(isOver).toBe(true)
})

test('interleaved errors and results do not need one commit each', async () => {
  const { run, settle, commit } = attempt()
  let ended = 0
  for (let i = 0; i < 100; i++) {
    const step = run.step('some', i % 2 === 0 ? () => Promise.resolve() : fails)
    void step.catch(() => undefined).then(() => ended++)
  }
  await settle()
  await commit()
  await commit()
  expect(ended).toBe(100)
})

test('an aborted handler is released even if a sleep inside a step awaits a commit that never arrives', async () => {
  const { run, state, settle } = attempt()
  void run.step('kept', async () => 1)
  void run.step('sleeps', () => run.sleep(1))
  await settle()
  run.abort()
  await settle()
  expect(state.hasLeft).toBe(true)
})

/** The notes about the start of a wait only serve the dashboard. */
const withoutStartNotes = entries => entries.filter(entry => !isWaitStartNote(entry))

test('restart() does not consume a message that is queued for delivery', async () => {
  const { run, said, settle, commit, send } = attempt()
  void Promise.race([run.step('first', async () => 1), run.waitFor('x')]).then(() => run.restart(1))
  await Promise.resolve()
  send('x')
  await settle()
  await commit()
  expect(withoutStartNotes(said).map(({ key }) => key)).toEqual(['', 'first', '', '/restarts'])
})

test('a step that finishes while a sleep result is queued is recorded after the sleep', async () => {
  const { run, said, settle, commit } = attempt()
  void run.step('first', async () => 1)
  void run.step('later', settle)
  void run.sleep(1)
  await settle()
  await commit()
  const settled = withoutStartNotes(said).filter(({ state }) => state !== 'open')
  expect(settled.map(({ key }) => key)).toEqual(['', 'first', 'sleep', 'later'])
})

test('a finished handler does not consume a message that is queued for delivery', async () => {
  const { run, said, settle, commit, send } = attempt()
  const race = Promise.race([run.step('first', async () => 1), run.waitFor('x')])
  void race.then(() => run.whenIdle(() => run.complete()))
  await settle()
  send('x')
  await commit()
  expect([run.hasEnded, ...withoutStartNotes(said).map(({ kind }) => kind)]).toEqual([true, 'begin', 'step'])
})

test('an error that arrives during a delivery round does not overtake the results of that round', async () => {
  const { run, settle, commit } = attempt()
  const got: string[] = []
  void run.step('first', async () => 1)
  void run.step('later', settle).then(() => got.push('later'))
  const slept = run.sleep(1)
  void run.step('fails', () => slept.then(fails)).catch(() => got.push('error'))
  await settle()
  await commit()
  await commit()
  expect(got).toEqual(['later', 'error'])
})

test('waits that end together do not cost a commit each', async () => {
  const { run, settle, commit } = attempt()
  let done = 0
  for (let i = 0; i < 50; i++) {
    const waited = run.waitFor('never', { timeout: 0 }).catch(() => undefined)
    void waited.then(() => run.step('then', async () => 1)).then(() => done++)
  }
  await settle()
  for (let i = 0; i < 3; i++) await commit()
  expect(done).toBe(50)
})

test('a step that is retrying when its handler fails finishes before compensation starts', async () => {
  const { run, settle, commit } = attempt()
  const told: string[] = []
  const flaky = async ({ attempt }: { attempt: number }): Promise<void> => {
    if (attempt === 1) throw new Error('once')
    told.push('again')
  }
  void run.step('first', async () => 1).then(() => run.whenFailed(() => told.push('idle')))
  void run.step('flaky', flaky, { retry: { max: 2, base: 1 } })
  await settle()
  await commit()
  expect(told).toEqual(['again'])
  await commit()
  expect(told).toEqual(['again', 'idle'])
})

test('a message that arrives in the turn of a replay does not overtake a stored result', async () => {
  const known = new Steps()
  known.take({ ...STEP_ENTRY_DEFAULTS, kind: 'sleep', key: 'sleep', state: 'done', order: 1 })
  const { run, send } = attempt(known)
  const winner = Promise.race([run.sleep(5000).then(() => 'sleep'), run.waitFor('x')])
  send('x')
  expect(await winner).toBe('sleep')
})

test('two messages that arrive in one turn settle a race in their stored order', async () => {
  const { run, send } = attempt()
  const waits = [run.waitFor('x', { timeout: 500 }).then(() => 'x'), run.waitFor('y')]
  await tick()
  send('x')
  send('y')
  expect(await Promise.race(waits)).toBe('x')
})
