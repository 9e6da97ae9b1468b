/**
 * Five kinds of workflow handlers, and twenty deploys that change them during unfinished runs. Each result identifies
 * its run and step, so a handler fails if it receives the wrong result. Every side effect is recorded.
 */

import type { Run } from '../../../src/api/handlers/run.ts'
import type { StepOptions } from '../../../src/api/steps/step-options.ts'

type Work = (run: Run<number>) => Promise<unknown>

export interface Deploy {
  readonly before: Work
  readonly after: Work
  /** The expected verdict of `check`. */
  readonly verdict: 'goes-on' | 'held'
  /** The deploy that unblocks the runs. Without it, blocked runs need a manual retry. */
  readonly mended?: Work
}

/** `effect` performs a short side effect for the run and returns a string that identifies it. */
export function deploysOf(effect: (run: Run, what: string) => Promise<string>): Record<string, Deploy> {
  const does = (run: Run, what: string) => () => effect(run, what)
  const own = (run: Run, what: string, got: unknown) => {
    if (got !== `${run.taskId} ${what}`)
      throw Object.assign(new Error(`${what} gave ${got}`), { retryable: false })
  }
  /** Calls a step through a helper, so the step call is not in the handler's source. */
  const step = async (run: Run, name: string, what = name, options?: StepOptions<string>) =>
    own(run, what, await run.step(name, does(run, what), options))
  const parts = async (run: Run, items: readonly string[], options = {}, more = {}) => {
    const tasks = items.map(item => ({ name: 'part', payload: { of: run.taskId, item, ...more } }))
    for (const [i, got] of (await run.all(tasks, options)).entries()) own(run, items[i] as string, got)
  }
  const undo = (run: Run) => ({ undo: () => effect(run, 'REFUND') })
  /** All runs are in this sleep during the deploy. */
  const pause = (run: Run) => run.sleep('5m', { name: 'pause' })

  const saga: Work = async run => {
    await step(run, 'reserve', 'reserve', undo(run))
    await step(run, 'charge', 'charge', undo(run))
    await pause(run)
    await step(run, 'ship')
  }
  const renamedSaga =
    (options: object): Work =>
    async run => {
      await step(run, 'reserve', 'reserve', undo(run))
      await step(run, 'charge card', 'charge', { ...undo(run), ...options })
      await pause(run)
      await step(run, 'ship')
    }
  const onboarding: Work = async run => {
    await step(run, 'welcome')
    own(run, 'verified', await run.waitFor('verified'))
    await pause(run)
    await step(run, 'tips')
  }
  const renamedWait =
    (options: object): Work =>
    async run => {
      await step(run, 'welcome')
      own(run, 'verified', await run.waitFor('confirmed', options))
      await pause(run)
      await step(run, 'tips')
    }
  const fan =
    (items: readonly string[], more = {}): Work =>
    async run => {
      await parts(run, items, {}, more)
      await pause(run)
      await step(run, 'sum')
    }
  const agent =
    (name: string, turns: number, options?: object): Work =>
    async run => {
      for (let turn = 1; turn <= turns; turn++) {
        await step(run, name, `thought ${turn}`, options)
        if (turn === 2) await pause(run)
      }
    }
  const pipeline: Work = async run => {
    await step(run, 'extract')
    await Promise.all([step(run, 'clean'), step(run, 'count')])
    await pause(run)
    await step(run, 'load')
  }

  return {
    'saga: a step is renamed': {
      before: saga,
      after: renamedSaga({}),
      verdict: 'held',
      mended: renamedSaga({ was: 'charge' }),
    },
    'saga: the same, with its former name': {
      before: saga,
      after: renamedSaga({ was: 'charge' }),
      verdict: 'goes-on',
    },
    'saga: a step is put first': {
      before: saga,
      verdict: 'goes-on',
      async after(run) {
        own(run, 'screen', await run.step('screen', does(run, 'screen')))
        own(run, 'reserve', await run.step('reserve', does(run, 'reserve'), undo(run)))
        own(run, 'charge', await run.step('charge', does(run, 'charge'), undo(run)))
        await pause(run)
        await step(run, 'ship')
      },
    },
    'saga: a step is removed': {
      before: saga,
      verdict: 'held',
      async after(run) {
        await step(run, 'charge', 'charge', undo(run))
        await pause(run)
        await step(run, 'ship')
      },
    },
    'onboarding: a sleep is put before a wait': {
      before: onboarding,
      verdict: 'goes-on',
      async after(run) {
        await run.sleep('20s')
        await onboarding(run)
      },
    },
    'onboarding: a message is renamed': {
      before: onboarding,
      after: renamedWait({}),
      verdict: 'held',
      mended: renamedWait({ was: 'verified' }),
    },
    'onboarding: a step is appended': {
      before: onboarding,
      after: run => onboarding(run).then(() => step(run, 'survey')),
      verdict: 'goes-on',
    },
    'onboarding: the sleep is removed': {
      before: onboarding,
      verdict: 'goes-on',
      async after(run) {
        await step(run, 'welcome')
        own(run, 'verified', await run.waitFor('verified'))
        await step(run, 'tips')
      },
    },
    'fan-out: a child is added': { before: fan(['a', 'b']), after: fan(['a', 'b', 'c']), verdict: 'goes-on' },
    'fan-out: the children are turned round': {
      before: fan(['a', 'b']),
      after: fan(['b', 'a']),
      verdict: 'goes-on',
    },
    'fan-out: a group is put first': {
      before: fan(['a', 'b']),
      async after(run) {
        const [first] = await run.all([{ name: 'part', payload: { of: run.taskId, item: 'c' } }], {
          name: 'first',
        })
        own(run, 'c', first)
        await fan(['a', 'b'])(run)
      },
      verdict: 'goes-on',
    },
    'fan-out: payloads get a field': {
      before: fan(['a', 'b']),
      after: fan(['a', 'b'], { fast: true }),
      verdict: 'held',
      mended: fan(['a', 'b']),
    },
    'agent: more turns': { before: agent('think', 3), after: agent('think', 5), verdict: 'goes-on' },
    'agent: its step is renamed': {
      before: agent('think', 3),
      after: agent('ask', 3),
      verdict: 'held',
      mended: agent('ask', 3, { was: 'think' }),
    },
    'agent: a step is put into each turn': {
      before: agent('think', 3),
      verdict: 'goes-on',
      async after(run) {
        for (let turn = 1; turn <= 3; turn++) {
          await step(run, 'guard', `guard ${turn}`)
          own(run, `thought ${turn}`, await run.step('think', does(run, `thought ${turn}`)))
          if (turn === 2) await pause(run)
        }
      },
    },
    'agent: it ends earlier': { before: agent('think', 3), after: agent('think', 1), verdict: 'held' },
    'pipeline: steps change places': {
      before: pipeline,
      verdict: 'goes-on',
      async after(run) {
        for (const name of ['count', 'extract', 'clean']) await step(run, name)
        await pause(run)
        await step(run, 'load')
      },
    },
    'pipeline: a step is put beside others': {
      before: pipeline,
      verdict: 'goes-on',
      async after(run) {
        await step(run, 'extract')
        await Promise.all(['index', 'clean', 'count'].map(name => step(run, name)))
        await pause(run)
        await step(run, 'load')
      },
    },
    'pipeline: a step is put before those of a helper': {
      before: pipeline,
      after: run => step(run, 'lock').then(() => pipeline(run)),
      verdict: 'held',
      mended: run => step(run, 'lock', 'lock', { added: true }).then(() => pipeline(run)),
    },
    'pipeline: two steps become one': {
      before: pipeline,
      verdict: 'held',
      async after(run) {
        await step(run, 'extract')
        await step(run, 'clean and count')
        await pause(run)
        await step(run, 'load')
      },
    },
  }
}
