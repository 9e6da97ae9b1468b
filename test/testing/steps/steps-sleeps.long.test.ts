/** A stored sleep or wait matches only its own call, and its arguments are not validated again. */

import { describe, expect, onTestFinished, test, vi } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { WaitIdentity } from '../../../src/api/steps/wait-identity.ts'
import { meshOf } from '../meshes.ts'

type Work = (run: Run) => Promise<unknown>

const HOUR = 3_600_000
const step = (run: Run, name: string) => run.step(name, () => name)

async function started(work: Work, time: string) {
  const mesh = await meshOf({ fakeDate: true, handlers: { work } })
  const from = mesh.now
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance(time)
  return {
    mesh,
    /** Deploys the handler, and returns whether `check` has accepted it. */
    async deploy(next: Work) {
      const { ok } = await mesh.check({ work: next })
      mesh.node.handle('work', run => next(run))
      return ok
    },
    /** The hours from the start to the completion of the run, or why it has not completed. */
    async outcome() {
      await mesh.advance('12h')
      const [run] = await mesh.node.runs('a')
      if (run?.state === 'completed') return Math.round(((run.endedAt as number) - from) / HOUR)
      return run?.held?.text ?? run?.error?.message ?? run?.state
    },
  }
}

const DOUBT = /may belong to another call/

describe.each(['this release', 'a release without notes'])('a run started by %s', release => {
  const trial: Work = async run => {
    await step(run, 'greet')
    await run.waitFor('confirmed')
    await run.sleep('8h')
    await step(run, 'charge')
  }
  const delayed: Work = run => run.sleep('10m').then(() => trial(run))
  async function startedBy(work: Work, time: string) {
    const spy = vi.spyOn(WaitIdentity.prototype, 'accept')
    onTestFinished(() => spy.mockRestore())
    if (release !== 'this release') spy.mockImplementation(() => undefined)
    return started(work, time).finally(() => spy.mockRestore())
  }

  test.each([
    ['during', '1m', 8],
    ['after', '1h', 9],
  ])('sleeps in full if an earlier sleep is removed %s that sleep', async (_, time, hours) => {
    const { mesh, deploy, outcome } = await startedBy(delayed, time)
    expect(await deploy(trial)).toBe(true)
    await mesh.node.send('a', 'confirmed')
    expect(await outcome()).toBe(hours)
  })

  test.each([
    ['removes an earlier sleep', trial],
    ['changes nothing', delayed],
  ])('keeps the end of its current sleep if a deploy %s', async (_, next) => {
    const { mesh, deploy, outcome } = await startedBy(delayed, '1h')
    await mesh.node.send('a', 'confirmed')
    await mesh.advance('3h')
    expect([await deploy(next), await outcome()]).toEqual([true, 9])
  })

  test('is held if the removed sleep had the same duration, and sleeps again after a retry with ignoreStepChanges', async () => {
    const { mesh, deploy, outcome } = await startedBy(run => run.sleep('8h').then(() => trial(run)), '9h')
    expect(await deploy(trial)).toBe(false)
    await mesh.node.send('a', 'confirmed')
    expect(await outcome()).toMatch(DOUBT)
    await mesh.node.retry('a', { ignoreStepChanges: true })
    expect(await outcome()).toBe(9 + 12 + 8)
  })

  test('is held if the first of two consecutive sleeps is removed', async () => {
    const long: Work = run => run.sleep(8 * HOUR)
    const { deploy, outcome } = await startedBy(run => run.sleep('10m').then(() => long(run)), '1m')
    expect(await deploy(long)).toBe(false)
    expect(await outcome()).toMatch(DOUBT)
  })

  test('does not give the message of a removed wait to a later wait', async () => {
    const second: Work = async run => {
      await step(run, 'ask the manager')
      return run.waitFor('approved')
    }
    const { mesh, deploy, outcome } = await startedBy(
      run => run.waitFor('approved').then(() => second(run)),
      '1m',
    )
    await mesh.node.send('a', 'approved', 'by the team')
    await mesh.advance('1m')
    expect(await deploy(second)).toBe(false)
    await mesh.node.send('a', 'approved', 'by the manager')
    expect(await outcome()).toMatch(DOUBT)
    await mesh.node.retry('a', { ignoreStepChanges: true })
    expect((await mesh.until(mesh.node.result('a'))).result).toBe('by the manager')
  })
})

describe('a deploy during a sleep', () => {
  const plain: Work = async run => {
    await run.step('greet', () => 1)
    await run.sleep('8h')
  }

  test.each(['1h', '8h'])(
    'holds the run if it inserts an unnamed sleep of %s, until that sleep is named',
    async duration => {
      const { deploy, outcome } = await started(plain, '1m')
      await deploy(run => run.sleep(duration).then(() => plain(run)))
      expect(await outcome()).toMatch(DOUBT)
      await deploy(run => run.sleep('1h', { name: 'delay' }).then(() => plain(run)))
      expect(await outcome()).toBe(13)
    },
  )

  test.each([false, true])('that puts a step directly before the sleep needs added: %s', async added => {
    const { deploy, outcome } = await started(plain, '1m')
    const ok = await deploy(async run => {
      await run.step('greet', () => 1)
      await run.step('mail', () => 1, { added })
      await run.sleep('8h')
    })
    expect([ok, await outcome()]).toEqual([added, added ? 8 : expect.stringMatching(DOUBT)])
  })

  test.each<[string, Work]>([
    ['names the sleep', run => run.sleep('9h', { name: 'trial', was: 'sleep' })],
    ['shortens the sleep and declares that', run => run.sleep('1h', { was: 'sleep' })],
    ['switches to sleepUntil', run => run.sleepUntil(run.scheduledAt + 8 * HOUR)],
  ])('keeps the stored end if it %s', async (_, sleep) => {
    const { deploy, outcome } = await started(plain, '1m')
    expect([await deploy(run => step(run, 'greet').then(() => sleep(run))), await outcome()]).toEqual([
      true,
      8,
    ])
  })

  test('holds the run if it removes that sleep directly before a later sleepUntil', async () => {
    const trial: Work = run => run.sleepUntil(run.scheduledAt + 20 * HOUR)
    const { mesh, deploy, outcome } = await started(run => run.sleep('10m').then(() => trial(run)), '1m')
    expect([await deploy(trial), await outcome()]).toEqual([false, expect.stringMatching(DOUBT)])
    await mesh.node.retry('a', { ignoreStepChanges: true })
    expect(await outcome()).toBe(20)
  })

  const config = { delay: '10m', trial: '8h', trialMs: 8 * HOUR }
  test.each<[string, Work, Work]>([
    ['a string', run => run.sleep(config.delay), run => run.sleep(config.trial)],
    ['a number', run => run.sleep('10m'), run => run.sleep(config.trialMs)],
    [
      'a time',
      run => run.sleepUntil(run.scheduledAt + HOUR / 2),
      run => run.sleepUntil(run.scheduledAt + config.trialMs),
    ],
  ])(
    'holds the run if it removes a sleep directly before one whose end is %s in a variable',
    async (_, delay, trial) => {
      for (const time of ['1m', '1h']) {
        const { mesh, deploy, outcome } = await started(run => delay(run).then(() => trial(run)), time)
        expect([await deploy(trial), await outcome()]).toEqual([false, expect.stringMatching(DOUBT)])
        await mesh.close()
      }
    },
  )

  test.each<[string, Work]>([
    ['a string', run => run.sleep('6h')],
    ['a number', run => run.sleep(6 * HOUR)],
    ['a variable', run => run.sleep(config.delay)],
    ['a time', run => run.sleepUntil(run.scheduledAt + HOUR)],
  ])('holds the run if it splits the sleep, and the first part is %s', async (_, first) => {
    const { deploy, outcome } = await started(run => run.sleep('8h'), '1m')
    const ok = await deploy(run =>
      first(run)
        .then(() => step(run, 'remind'))
        .then(() => run.sleep('2h')),
    )
    expect([ok, await outcome()]).toEqual([false, expect.stringMatching(DOUBT)])
  })

  test('keeps a computed duration if only the surrounding code changes', async () => {
    let hours = 8
    const { deploy, outcome } = await started(run => run.sleep(`${hours--}h`), '1m')
    const ok = await deploy(run => run.sleep(`${hours--}h`).then(() => step(run, 'new')))
    expect([ok, await outcome()]).toEqual([true, 8])
  })

  test('may insert a step before a sleep that has finished', async () => {
    const rest: Work = async run => {
      for (const duration of ['1h', '2h', '3h']) await run.sleep(duration)
    }
    const { deploy, outcome } = await started(rest, '90m')
    expect([await deploy(run => step(run, 'new').then(() => rest(run))), await outcome()]).toEqual([true, 6])
  })
})

describe('an unchanged handler', () => {
  let invocations = 0
  const left = (run: Run) => run.scheduledAt + 2 * HOUR - Date.now()

  test.each<[string, Work, number]>([
    ['a duration that becomes negative', run => run.sleep(left(run)), 5],
    ['a duration that grows', run => run.sleep(`${7200 + invocations++}s`), 5],
    [
      'a wait timeout that becomes negative',
      run => run.waitFor('x', { timeout: left(run) }).catch(() => 0),
      5,
    ],
    ['a step timeout that becomes negative', run => run.step('x', () => 1, { timeout: left(run) }), 3],
    ['sleepUntil', run => run.sleepUntil(new Date(run.scheduledAt + 2 * HOUR)), 5],
    ['sleepUntil relative to the clock', run => run.sleepUntil(Date.now() + 2 * HOUR), 5],
    ['sleepUntil in the past', run => run.sleepUntil('2020-01-01T00:00:00Z'), 3],
    ['a deadline', run => run.waitFor('x', { deadline: run.scheduledAt + 2 * HOUR }).catch(() => 0), 5],
  ])('replays %s', async (_, first, hours) => {
    const { outcome } = await started(run => first(run).then(() => run.sleep('3h')), '1m')
    expect(await outcome()).toBe(hours)
  })

  test('does not reuse the sleep of a catch block in its next attempt', async () => {
    const { outcome } = await started(async run => {
      try {
        await run.step('call', () => (run.attempt === 1 ? Promise.reject(new Error('busy')) : 1))
      } catch (error) {
        await run.sleep('1m')
        throw error
      }
      await run.sleep('8h')
    }, '1m')
    expect(await outcome()).toBe(8)
  })

  test.each<[Work, RegExp]>([
    [run => run.sleepUntil('soon'), /^time is/],
    [run => run.sleep(-1).then(() => run.sleep(2e12)), /^duration is 2000000000000.*sleepUntil/],
    [run => run.waitFor('x', { timeout: 1, deadline: Date.now() }), /not both/],
  ])('fails if a new call is invalid (%#)', async (work, message) => {
    expect(await (await started(work, '1m')).outcome()).toMatch(message)
  })
})
