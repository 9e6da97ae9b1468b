/**
 * A run is held (blocked) if its handler does not match its stored steps. The run stops before any side effect, is
 * reported, and can resume.
 */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { TaskOptions } from '../../../src/model/task/options/options.ts'
import { renameText } from '../../support/hold-texts.ts'
import { meshOf } from '../meshes.ts'

type Work = (run: Run) => unknown

/** Starts a run with the handler `before` and lets it suspend. */
async function deployed(before: Work, { nodes = 1, task = {} as Partial<TaskOptions> } = {}) {
  const mesh = await meshOf({ nodes, handlers: { part: (run: Run) => run.payload } })
  const use = (work: Work, version = 1) => {
    for (const node of mesh.nodes) node.handle('work', work, { version })
  }
  use(before)
  await mesh.node.schedule({ id: 'a', name: 'work', ...task })
  await mesh.advance('1m')
  const last = async () => (await mesh.node.runs('a'))[0]
  return { mesh, use, last }
}

const order =
  (did: string[], name: string, options = {}) =>
  async (run: Run) => {
    const paid = await run.step(name, () => did.push(name), { undo: () => did.push('refund'), ...options })
    await run.sleep('1h')
    return paid
  }

describe('a renamed step', () => {
  test.each([1, 3])(
    'blocks the run, which runs(), explain(), status() and events report (%i nodes)',
    async nodes => {
      const did: string[] = []
      const { mesh, use, last } = await deployed(order(did, 'charge'), {
        nodes,
        task: { retry: false, timeout: '90m' },
      })
      const events: unknown[] = []
      for (const node of mesh.nodes) node.on('held', event => events.push(event))
      use(order(did, 'charge card'))
      await mesh.advance('3h')
      const text = renameText('charge card', 'charge')
      expect(await last()).toMatchObject({
        ...{ state: 'waiting', attempt: 1, held: { why: 'step', at: 'charge card', left: ['charge'], text } },
        steps: [{ name: 'charge', unasked: true }],
      })
      expect((await mesh.node.explain('a')).reasons[0]).toMatchObject({
        code: 'held',
        text: expect.stringContaining(text),
      })
      for (const node of mesh.nodes)
        expect((await node.status()).held).toMatchObject([{ name: 'work', count: 1, task: 'a', text }])
      expect(events).toMatchObject([{ task: 'a', name: 'work', text }])
      // Periodic rechecks do not invoke the handler that blocked the run.
      expect(mesh.ran('work')).toHaveLength(2)

      use(order(did, 'charge card', { was: 'charge' }))
      await mesh.advance('5s')
      expect(await last()).toMatchObject({ state: 'completed', attempt: 1, result: 1 })
      expect(did).toEqual(['charge'])
      expect((await mesh.node.status()).held).toEqual([])
    },
  )

  test('leaves the run listed as held and retryable during a recheck', async () => {
    const did: string[] = []
    const { mesh, last } = await deployed(order(did, 'charge'))
    const work = (run: Run) => (run.taskId === 'a' ? order(did, 'charge card')(run) : mesh.sleep('10s'))
    mesh.node.handle('work', work, { concurrency: 1 })
    await mesh.advance('3545s')
    // The recheck waits for the slot that this run occupies.
    await mesh.node.schedule({ id: 'b', name: 'work' })
    await mesh.advance('8s')
    expect(await last()).toMatchObject({ held: { at: 'charge card' } })
    expect((await last())?.state).not.toBe('waiting')
    await mesh.node.retry('a', { ignoreStepChanges: true })
    await mesh.advance('1s')
    expect([(await last())?.state, did]).toEqual(['completed', ['charge', 'charge card']])
  })

  test('rejects a retry with advice if the recheck waits too long for a worker', async () => {
    const { mesh } = await deployed(order([], 'charge'))
    const work = (run: Run) => (run.taskId === 'a' ? order([], 'charge card')(run) : mesh.sleep('1m'))
    mesh.node.handle('work', work, { concurrency: 1 })
    await mesh.advance('3545s')
    await mesh.node.schedule({ id: 'b', name: 'work' })
    await mesh.advance('8s')
    const { id } = (await mesh.node.runs('a'))[0]
    await expect(mesh.until(mesh.node.retry(id))).rejects.toThrow(/checking whether the handler matches/)
  })

  test('stops blocking the run as soon as a node restarts with the previous handler', async () => {
    const did: string[] = []
    const { mesh, use, last } = await deployed(order(did, 'charge'))
    use(order(did, 'charge card'))
    await mesh.advance('1 day')
    await mesh.advanceTo(((await last())?.wakeAt ?? mesh.now) + 1000)
    mesh.crash(0)
    await mesh.restart(0)
    use(order(did, 'charge'))
    await mesh.advance('5s')
    expect([(await last())?.state, did]).toEqual(['completed', ['charge']])
  })

  test('stops blocking the runs as soon as the last outdated node has left', async () => {
    const mesh = await meshOf({ nodes: 3 })
    const [, outdated, fixed] = mesh.nodes
    const ids = Array.from({ length: 24 }, (_, i) => `t${i}`)
    outdated.handle('work', order([], 'charge'))
    await mesh.node.schedule(ids.map(id => ({ id, name: 'work' })))
    await mesh.advance('1m')
    outdated.handle('work', order([], 'charge card'))
    await mesh.advance('90m')
    fixed.handle('work', order([], 'charge'))
    await mesh.advance('1s')
    expect(mesh.ran({ outcome: 'completed' }).length).toBeLessThan(ids.length)
    await outdated.close()
    await mesh.advance('15s')
    expect(mesh.ran({ outcome: 'completed' })).toHaveLength(ids.length)
  })

  test('stops blocking the run if the handler is replaced during a recheck', async () => {
    const { mesh, use, last } = await deployed(order([], 'charge'))
    use(order([], 'charge card'))
    await mesh.advance('90m')
    use(run => mesh.sleep('2s').then(() => order([], 'pay')(run)))
    await mesh.advance('1s')
    use(order([], 'charge'))
    await mesh.advance('15s')
    expect((await last())?.state).toBe('completed')
  })

  test('executes after a retry with ignoreStepChanges, and a later rename blocks the run again', async () => {
    const did: string[] = []
    const work = (first: string) => async (run: Run) => {
      await order(did, first)(run)
      await run.sleep('1 day')
    }
    const { mesh, use, last } = await deployed(work('charge'))
    use(work('charge card'))
    await mesh.advance('2h')
    await mesh.node.retry('a')
    await mesh.advance('1m')
    expect(did).toEqual(['charge'])
    await mesh.node.retry('a', { ignoreStepChanges: true })
    await mesh.advance('1m')
    expect(did).toEqual(['charge', 'charge card'])
    expect((await last())?.steps?.[0]).toMatchObject({ name: 'charge', unasked: true })
    expect((await mesh.node.explain('a')).reasons.map(({ code }) => code)).toContain('unasked')
    use(work('pay'))
    await mesh.advance('2 days')
    expect((await last())?.held?.text).toBe(renameText('pay', 'charge card'))
  })

  test('in a loop reuses the results of its former name, while new runs get their own', async () => {
    let made = 0
    const loop =
      (name: string, options = {}) =>
      async (run: Run) => {
        const all: number[] = []
        for (let i = 0; i < 4; i++) {
          all.push(await run.step(name, () => ++made, options))
          await run.sleep('40s')
        }
        return all
      }
    const { mesh, use, last } = await deployed(loop('ask'))
    use(loop('think', { was: ['ponder', 'ask'] }))
    await mesh.advance('1h')
    expect((await last())?.result).toEqual([1, 2, 3, 4])
    const task = await mesh.node.schedule({ name: 'work' })
    expect(await mesh.until(task.result())).toEqual([5, 6, 7, 8])
  })

  test.each<[string, Work]>([
    [
      'a comment',
      async run => {
        // await run.step('charge', pay)
        await run.step('charge card', () => 1)
      },
    ],
    [
      'another branch',
      async run => {
        if (run.taskId === 'a') await run.step('charge card', () => 1)
        else await run.step('charge', () => 1)
      },
    ],
    [
      'a choice',
      run => (run.taskId === 'a' ? run.step('charge card', () => 1) : run.step('charge', () => 1)),
    ],
    ['a pattern that fits both', run => run.step(`charge${run.taskId === 'a' ? ' card' : ''}`, () => 1)],
  ])('blocks the run even if its former name appears in %s', async (_, after) => {
    const { mesh, use, last } = await deployed(order([], 'charge'))
    use(after)
    await mesh.advance('2h')
    expect((await last())?.held?.at).toBe('charge card')
  })
})

describe('a step inserted before stored steps', () => {
  test('executes if the handler calls the stored steps later, even in a loop', async () => {
    const did: string[] = []
    const { mesh, use, last } = await deployed(async run => {
      for (const i of [1, 2]) await run.step(`item ${i}`, () => did.push(`item ${i}`))
      await run.sleep('1h')
    })
    use(async run => {
      for (const i of [1, 2]) {
        await run.step('look', () => did.push('look'))
        await run.step(`item ${i}`, () => did.push('again'))
      }
      await run.sleep('1h')
    })
    await mesh.advance('2h')
    expect([(await last())?.state, did]).toEqual(['completed', ['item 1', 'item 2', 'look', 'look']])
  })

  test.each([
    [false, 'waiting', ['charge']],
    [true, 'completed', ['charge', 'look']],
  ])('of a helper function, with added: %s, leaves the run %s', async (added, state, done) => {
    const did: string[] = []
    const { mesh, use, last } = await deployed(order(did, 'charge'))
    use(async run => {
      await run.step('look', () => did.push('look'), { added })
      await order(did, 'charge')(run)
    })
    await mesh.advance('2h')
    expect([(await last())?.state, did]).toEqual([state, done])
  })
})

test('a run whose handler omits a stored step is blocked until a retry with ignoreStepChanges', async () => {
  const did: string[] = []
  const { mesh, use, last } = await deployed(order(did, 'charge'))
  use(run => run.sleep('1h'))
  await mesh.advance('5h')
  expect(await last()).toMatchObject({
    attempt: 1,
    held: { text: "at the end of the handler (which no longer calls 'charge')" },
  })
  await mesh.node.retry('a', { ignoreStepChanges: true })
  await mesh.advance('1s')
  expect([(await last())?.state, did]).toEqual(['completed', ['charge']])
})

test('renaming a received message blocks the run until `was` is set', async () => {
  const asks =
    (name: string, options = {}) =>
    async (run: Run) => {
      const answer = await run.waitFor(name, options)
      await run.sleep('1h')
      return answer
    }
  const { mesh, use, last } = await deployed(asks('ok'))
  await mesh.node.send('a', 'ok', 'by Ann')
  await mesh.advance('1m')
  use(asks('approved'))
  await mesh.advance('2h')
  expect((await last())?.held?.text).toBe(renameText('approved', 'ok'))
  use(asks('approved', { was: 'ok' }))
  await mesh.advance('1m')
  expect((await last())?.result).toBe('by Ann')
})

test.each(['approved', 'ok'])('a renamed wait accepts a message named %s', async name => {
  const { mesh, use, last } = await deployed(run => run.waitFor('ok'))
  use(run => run.waitFor('approved', { was: 'ok' }))
  await mesh.node.send('a', name, 'by Ann')
  await mesh.advance('1m')
  expect((await last())?.result).toBe('by Ann')
})

test('renaming a wait in a loop does not restart its timeout', async () => {
  const loop = (name: string, options: object) => async (run: Run) => {
    for (let n = 0; n < 3; n++) await run.waitFor(name, { timeout: '1h', ...options }).catch(() => undefined)
  }
  const { mesh, use, last } = await deployed(loop('ok', {}))
  use(loop('approved', { was: 'ok' }))
  await mesh.advance('170m')
  expect((await last())?.state).toBe('waiting')
  await mesh.advance('10m')
  expect((await last())?.state).toBe('completed')
})

test('renaming a step that completed after a failed step blocks the run', async () => {
  const did: string[] = []
  const fails = () => Promise.reject(new Error('no mail'))
  const { mesh, use, last } = await deployed(
    async run => {
      const error = await run.step('mail', fails).catch((error: unknown) => error)
      await order(did, 'charge')(run)
      throw error
    },
    { task: { retry: { kind: 'fixed', base: '2h' } } },
  )
  await mesh.advance('2h')
  use(run => run.step('mail', () => 1).then(() => order(did, 'charge card')(run)))
  await mesh.advance('2h')
  expect([(await last())?.held?.at, did]).toEqual(['charge card', ['charge']])
})

test('changed child task payloads block the run instead of rerunning the children', async () => {
  const ships = (more: object) => async (run: Run) => {
    await run.all(['tea', 'cups'].map(item => ({ name: 'part', payload: { item, ...more } })))
    await run.sleep('1h')
  }
  const { mesh, use, last } = await deployed(ships({}))
  use(ships({ express: true }))
  await mesh.advance('2h')
  expect([(await last())?.held?.why, mesh.ran('part').length]).toEqual(['tasks', 2])
  await mesh.node.retry('a', { ignoreStepChanges: true })
  await mesh.advance('1m')
  expect([(await last())?.state, mesh.ran('part').length]).toEqual(['completed', 4])
})

describe('an unchanged handler is not blocked', () => {
  test('if an earlier branch was interrupted in its step after a later branch completed', async () => {
    const mesh = await meshOf()
    const did: string[] = []
    const branch = async (run: Run, name: string, before: string, within: string) => {
      await mesh.sleep(before)
      await run.step(name, () => mesh.sleep(within).then(() => did.push(name)))
    }
    const work = (run: Run) =>
      Promise.all([branch(run, 'quick', '1ms', '1m'), branch(run, 'slow', '10s', '1s')])
    mesh.node.handle('work', work)
    await mesh.node.schedule({ id: 'a', name: 'work' })
    await mesh.advance('20s')
    mesh.crash(0)
    await mesh.restart(0)
    mesh.node.handle('work', work)
    await mesh.advance('3m')
    expect([(await mesh.node.runs('a'))[0]?.state, did]).toEqual(['completed', ['slow', 'quick']])
  })

  test.each<[string, (run: Run) => Promise<unknown>]>([
    ['a step', run => run.step('complain', () => 1)],
    ['a child task', run => run.all([{ name: 'part' }])],
    ['a step and a sleep', run => run.step('complain', () => 1).then(() => run.sleep('10s'))],
  ])('if it rethrew an error after %s and the next attempt succeeds', async (_, complain) => {
    const { mesh, last } = await deployed(async run => {
      try {
        await run.step('charge', () => {
          if (run.attempt < 3) throw new Error('the bank is closed')
        })
      } catch (error) {
        await complain(run)
        throw error
      }
      return run.step('ship', () => 'shipped')
    })
    await mesh.advance('1m')
    expect(await last()).toMatchObject({ state: 'completed', attempt: 3, result: 'shipped' })
  })

  test('if one branch caught an error after another branch failed the attempt', async () => {
    const mesh = await meshOf()
    const work = (run: Run) => {
      const step = (name: string, time: string, fails = false) =>
        run.step(name, async () => {
          await mesh.sleep(time)
          if (fails && run.attempt === 1) throw new Error(name)
        })
      const mail = step('mail', '2s', true).catch(() => step('call', '1s'))
      return Promise.all([step('charge', '1s', true), mail, step('pack', '10s')])
    }
    mesh.node.handle('work', work)
    await mesh.node.schedule({ id: 'a', name: 'work' })
    await mesh.advance('1m')
    expect((await mesh.node.runs('a'))[0]?.state).toBe('completed')
  })
})

describe('a run started by a newer handler version', () => {
  const tour = async (run: Run) => {
    await run.sleep('1h')
    return run.version
  }

  test('waits for that version or for a manual retry', async () => {
    const { mesh, use, last } = await deployed(tour)
    use(tour, 2)
    await mesh.node.schedule(['b', 'c'].map(id => ({ id, name: 'work' })))
    await mesh.advance('1m')
    use(tour, 1)
    await mesh.advance('2h')
    expect((await last())?.result).toBe(1)
    expect((await mesh.node.runs('b'))[0]?.held).toMatchObject({ why: 'version', version: 2 })
    await mesh.node.retry('b', { ignoreStepChanges: true })
    expect((await mesh.until(mesh.node.result('b'), { within: '1m' })).result).toBe(2)
    use(tour, 3)
    expect((await mesh.until(mesh.node.result('c'), { within: '1m' })).result).toBe(2)
  })

  test('is routed to the node with that version', async () => {
    const mesh = await meshOf({ nodes: 3 })
    mesh.nodes[2]?.handle('work', tour, { version: 2 })
    await mesh.node.schedule(Array.from({ length: 12 }, (_, i) => ({ id: `t${i}`, name: 'work' })))
    await mesh.advance('1m')
    for (const node of mesh.nodes.slice(0, 2)) node.handle('work', tour)
    await mesh.advance('1h')
    expect(mesh.ran({ outcome: 'completed' }).map(({ node }) => node)).toEqual(Array(12).fill(2))
  })
})

test('only repeated crashes in the same step fail a run as poison, and roll it back', async () => {
  const did: string[] = []
  const work = async (run: Run) => {
    await run.step('charge', () => did.push('charge'), { undo: () => did.push('refund') })
    for (let i = 0; i < 8; i++) await run.step('pack', () => mesh.sleep('10s'))
    await run.step('deadly', () => mesh.sleep('1h'))
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  const crashAfter = async (time: string) => {
    await mesh.advance(time)
    mesh.crash(0)
    await mesh.restart(0)
  }
  for (let i = 0; i < 8; i++) await crashAfter('13s')
  await mesh.advance('100ms')
  expect((await mesh.node.runs('a'))[0]?.state).toBe('running')
  await crashAfter('1s')
  await mesh.until(() => mesh.ran({ outcome: 'running' }).length > 0)
  await crashAfter('100ms')
  await mesh.advance('1m')
  expect([(await mesh.node.runs('a'))[0]?.error?.name, did]).toEqual(['SetAside', ['charge', 'refund']])
})

test('a replay check summarises a rename that affects several handlers once', async () => {
  const handlers = (name: string) => ({ shop: order([], name), stall: order([], name) })
  const mesh = await meshOf({ handlers: handlers('charge') })
  await mesh.node.schedule([{ name: 'shop' }, { name: 'stall' }])
  await mesh.advance('1m')
  const { text, findings } = await mesh.check(handlers('pay'))
  expect([text, findings.length]).toEqual([
    `2 unfinished runs: 0 would continue, 2 would be blocked ${renameText('pay', 'charge')}`,
    2,
  ])
})
