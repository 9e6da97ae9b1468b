/** In a partition, only the majority side changes tasks and advances workflows. */

import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { HeldOutcomes } from '../../src/engine/runs/held-outcomes.ts'
import { isEnding } from '../../src/engine/runs/steps/step-barrier.ts'
import { StepCommits } from '../../src/engine/runs/steps/step-commits.ts'
import { meshOf } from './meshes.ts'

const IDS = Array.from({ length: 15 }, (_, i) => `t${i}`)
const SPLITS = [
  { nodes: 3, minority: [2] },
  { nodes: 5, minority: [3, 4] },
]

/** Makes one call for each ID, and returns the distinct results or error codes. */
async function outcomes(mesh, call) {
  return [...new Set(await mesh.until(Promise.all(IDS.map(id => call(id).catch(({ code }) => code)))))]
}

async function finalStates(mesh, node = mesh.node) {
  return outcomes(mesh, async id => {
    const states = [await node.result(id), ...(await node.runs(id))].map(({ state }) => state)
    return [...new Set(states)].join()
  })
}

describe('changes', () => {
  const report = (id, payload = 1) => ({ id, name: 'report', cron: '0 0 1 6 *', payload })

  async function splitMesh(options, minority = [3, 4], after = '45s') {
    const mesh = await meshOf({ nodes: 5, handlers: { report: () => 'done' }, ...options })
    await mesh.node.schedule(IDS.map(id => report(id)))
    await mesh.advance('5s')
    mesh.partition(minority)
    await mesh.advance(after)
    return mesh
  }

  test.each(['0s', '3s', '45s'])('two of five nodes change no named task after %s', async after => {
    const mesh = await splitMesh({}, [3, 4], after)
    expect(await outcomes(mesh, id => mesh.nodes[4].pause(id).then(() => 'paused'))).not.toContain('paused')
    expect(
      await outcomes(mesh, id => mesh.nodes[4].schedule(report(id, 2)).then(() => 'stored')),
    ).not.toContain('stored')
    await mesh.until(mesh.node.schedule(IDS.map(id => report(id, 3))))
    mesh.heal()
    await mesh.advance('20s')
    expect(await outcomes(mesh, async id => (await mesh.nodes[4].task(id)).payload)).toEqual([3])
  })

  test('the tasks that two of five nodes accept before their lease ends run once after the partition', async () => {
    const mesh = await splitMesh({}, [3, 4], '0s')
    const results = await outcomes(mesh, () => mesh.nodes[4].schedule({ name: 'report', after: '1m' }))
    const accepted = results.flatMap(({ id }) => id ?? [])
    expect(accepted).not.toEqual([])
    await mesh.advance('2m')
    expect(mesh.runs).toEqual([])
    mesh.heal()
    await mesh.advance('1m')
    for (const task of accepted) expect(mesh.runs.filter(run => run.task === task)).toHaveLength(1)
  })

  test.each(['3s', '45s'])('two of five nodes create no task after %s', async after => {
    const mesh = await splitMesh({}, [3, 4], after)
    const codes = await outcomes(mesh, () => mesh.nodes[4].schedule({ name: 'report', after: '1h' }))
    expect(['NOT_DURABLE', 'NOT_OWNER', 'UNREACHABLE']).toEqual(expect.arrayContaining(codes))
  })

  test('an isolated node accepts an unchanged definition, so that its application can start', async () => {
    const mesh = await splitMesh({ nodes: 3 }, [2])
    expect(await outcomes(mesh, async id => (await mesh.nodes[2].schedule(report(id))).status)).toEqual([
      'exists',
    ])
  })

  test.each([
    [{ nodes: 2 }, [1]],
    [{ partitions: 'available' }, [3, 4]],
  ])('both sides accept changes with %o', async (options, minority) => {
    const mesh = await splitMesh(options, minority)
    for (const node of [mesh.node, mesh.nodes.at(-1)])
      expect(await outcomes(mesh, id => node.schedule(report(id, 2)).then(() => 'stored'))).toEqual([
        'stored',
      ])
  })

  test('a call that waits for the end of the partition sees the changes of the majority', async () => {
    const mesh = await splitMesh({})
    await mesh.until(mesh.node.schedule(IDS.map(id => report(id, 2))))
    mesh.heal()
    expect(await outcomes(mesh, async id => (await mesh.nodes[4].schedule(report(id, 2))).status)).toEqual([
      'exists',
    ])
  })

  test('two survivors of five accept changes again after a recovery', async () => {
    const mesh = await meshOf({ nodes: 5, handlers: { report: () => 'done' } })
    await mesh.advance('5s')
    for (const node of [2, 3, 4]) mesh.crash(node)
    await mesh.advance('20s')
    const schedule = id => mesh.nodes[1].schedule(report(id)).then(({ status }) => status)
    expect(await outcomes(mesh, schedule)).toEqual(['NOT_OWNER'])
    await mesh.until(mesh.node.recover({ acceptDuplicates: true }))
    expect(await outcomes(mesh, schedule)).toEqual(['created'])
  })

  test('an idle mesh of seven accepts changes without delay', async () => {
    const mesh = await meshOf({ nodes: 7, handlers: { report: () => 'done' } })
    await mesh.advance('15s')
    await mesh.until(mesh.node.schedule(IDS.map(id => report(id))), { within: 1 })
    expect(await mesh.node.task('t0')).not.toBeNull()
  })
})

describe('workflows', () => {
  /** Each order is charged, sleeps for ten seconds, and continues with `rest`. */
  async function orders(options, rest, taskOptions = {}) {
    const did = []
    async function order(run, node) {
      await run.step('charge', () => 1, { undo: () => void did.push('refund') })
      await run.sleep('10s')
      await rest(run, did, mesh, node)
    }
    const mesh = await meshOf({ ...options, handlers: { mail: () => void did.push('mail') } })
    for (const [i, node] of mesh.nodes.entries()) node.handle('order', run => order(run, i))
    await mesh.node.schedule(IDS.map(id => ({ id, name: 'order', ...taskOptions })))
    return { mesh, did }
  }

  const ENDINGS = {
    'a step': (run, did) => run.step('ship', () => void did.push('ship')),
    'a follow-up': run => run.schedule({ name: 'mail' }),
    'a child': run => run.all([{ name: 'mail' }]),
  }

  describe.each(SPLITS)('with $nodes nodes', ({ nodes, minority }) => {
    test.each(Object.keys(ENDINGS))('a cancelled order does not continue with %s', async ending => {
      const { mesh, did } = await orders({ nodes }, async (run, did) => {
        await run.sleep('20s')
        await ENDINGS[ending](run, did)
      })
      await mesh.advance('9s')
      mesh.partition(minority)
      await mesh.advance('15s')
      expect(await outcomes(mesh, id => mesh.node.cancel(id))).toEqual([true])
      await mesh.advance('10s')
      mesh.heal()
      await mesh.advance('20s')
      expect(did).toEqual(IDS.map(() => 'refund'))
      expect(await finalStates(mesh)).toEqual(['cancelled'])
    })

    test('a step that was executing on the minority side is the last one', async () => {
      const { mesh, did } = await orders({ nodes }, async (run, did, mesh) => {
        await run.step('pack', () => mesh.sleep('20s'))
        await ENDINGS['a step'](run, did)
      })
      await mesh.advance('11s')
      mesh.partition(minority)
      await mesh.advance('15s')
      expect(await outcomes(mesh, id => mesh.node.cancel(id))).toEqual([true])
      await mesh.advance('10s')
      mesh.heal()
      await mesh.advance('70s')
      expect(did).toEqual(IDS.map(() => 'refund'))
    })

    test('a failure on the minority side does not roll back an order that the majority continues', async () => {
      const first = new Set()
      const rest = async (run, did, mesh, node) => {
        await run.step('pack', async () => {
          first.add(node)
          await mesh.sleep('5s')
          if (minority.includes(node)) throw new Error('the warehouse is unreachable')
        })
        await run.sleep('40s')
        await ENDINGS['a step'](run, did)
      }
      const { mesh, did } = await orders({ nodes }, rest, { retry: { max: 1 } })
      await mesh.advance('11s')
      expect(first).toContain(minority[0])
      mesh.partition(minority)
      await mesh.advance('30s')
      mesh.heal()
      await mesh.advance('40s')
      expect(did).toEqual(IDS.map(() => 'ship'))
      expect(await finalStates(mesh)).toEqual(['completed'])
    })
  })

  test('two of five nodes confirm no step in the first seconds of a partition', async () => {
    const { mesh, did } = await orders({ nodes: 5 }, (run, did, _, node) =>
      run.step('ship', () => void did.push(node)),
    )
    await mesh.advance('9s')
    mesh.partition([3, 4])
    await mesh.advance('20s')
    expect(did.map(node => node < 3)).toEqual(IDS.map(() => true))
  })

  test('a failure in the first seconds of a partition begins no rollback on the minority side', async () => {
    const rest = async (run, did, mesh, node) => {
      await run.step('pack', async () => {
        await mesh.sleep('2s')
        if (node === 2) throw new Error('the warehouse is unreachable')
      })
      await run.sleep('30s')
      await ENDINGS['a step'](run, did)
    }
    const { mesh, did } = await orders({ nodes: 3 }, rest, { retry: { max: 1 } })
    await mesh.advance('11s')
    mesh.partition([2])
    await mesh.advance('20s')
    mesh.heal()
    await mesh.advance('30s')
    expect(did).toEqual(IDS.map(() => 'ship'))
  })

  test.each(['first step', 'child', 'handler'])(
    'a %s that fails on the minority side fails no workflow',
    async kind => {
      const mesh = await meshOf({ nodes: 3 })
      let isSplit = true
      const once = { retry: { max: 1 } }
      for (const [i, node] of mesh.nodes.entries()) {
        const load = () => (i === 2 && isSplit ? Promise.reject(new Error('unreachable')) : mesh.sleep('30s'))
        node.handle('load', load)
        node.handle('order', run => {
          if (kind === 'handler') return load().then(() => run.step('load', load))
          return kind === 'child'
            ? run.all([{ name: 'load', after: '15s', ...once }])
            : run.step('load', load)
        })
      }
      await mesh.node.schedule(
        IDS.map(id => ({ id, name: 'order', after: kind === 'child' ? 0 : '15s', ...once })),
      )
      await mesh.advance('2s')
      mesh.partition([2])
      await mesh.advance('20s')
      mesh.heal()
      isSplit = false
      expect(await finalStates(mesh)).toEqual(['completed'])
    },
  )

  test('a timeout in the first seconds of a partition fails no workflow', async () => {
    const mesh = await meshOf({ nodes: 3 })
    for (const [i, node] of mesh.nodes.entries())
      node.handle('order', run => (i === 2 && run.attempt === 1 ? mesh.sleep('1m') : run.sleep('30s')))
    await mesh.node.schedule(IDS.map(id => ({ id, name: 'order', timeout: '40s', retry: { max: 1 } })))
    await mesh.advance('39s')
    mesh.partition([2])
    await mesh.advance('16s')
    mesh.heal()
    await mesh.advance('40s')
    expect(await outcomes(mesh, async id => (await mesh.node.result(id)).state)).toEqual(['completed'])
  })

  test('a workflow that ends in the first seconds of a partition stays cancelled', async () => {
    const mails = []
    async function order(run) {
      await run.step('approve', () => 1)
      await mesh.sleep('10s', { signal: run.signal })
      run.schedule({ name: 'mail', payload: run.taskId, after: '1m' })
    }
    const mesh = await meshOf({ nodes: 3, handlers: { order, mail: run => void mails.push(run.payload) } })
    await mesh.node.schedule(IDS.map(id => ({ id, name: 'order' })))
    await mesh.advance('9s')
    const ids = mesh.ran({ handler: 'order', node: 2 }).map(({ task }) => task)
    mesh.partition([2])
    await mesh.advance('8s')
    expect(await mesh.until(Promise.all(ids.map(id => mesh.node.cancel(id))))).toContain(true)
    mesh.heal()
    await mesh.advance('90s')
    expect(mails.filter(id => ids.includes(id))).toEqual([])
    expect(mails).toHaveLength(IDS.length - ids.length)
  })

  describe.each(SPLITS)(
    'if a partition of $nodes nodes begins just before a completion',
    ({ nodes, minority }) => {
      /** Each order of the first minority node is completed there, and no other side receives that completion. */
      async function completeUnseen(task, replayMs = 5000, options = {}) {
        const did = []
        const unseen = []
        const handlers = {
          async order(run) {
            const undo = () => void did.push(`refund ${run.payload}`)
            await run.step('charge', () => 1, run.meta?.kind === 'workflow' ? {} : { undo })
            await mesh.sleep(unseen.length === 0 ? 5000 : replayMs, { signal: run.signal })
            run.schedule({ name: 'mail', payload: run.payload })
          },
          parent: run => run.all([{ name: 'order', payload: run.payload }]),
          mail: run => void did.push(`mail ${run.payload}`),
        }
        const mesh = await meshOf({ nodes, handlers })
        const { releaseIfResolved } = HeldOutcomes.prototype
        const spy = vi.spyOn(HeldOutcomes.prototype, 'releaseIfResolved').mockImplementation(function (run) {
          const attempt = mesh
            .ran({ handler: 'order', node: minority[0] })
            .find(({ task }) => task === run.record.id)
          if (attempt !== undefined && unseen.push(attempt.payload) === 1) mesh.partition(minority)
          releaseIfResolved.call(this, run)
        })
        onTestFinished(() => spy.mockRestore())
        for (const id of IDS) {
          if (unseen.length > 0) break
          await mesh.until(mesh.node.schedule({ id, name: task, payload: id, ...options }))
          await mesh.advance('6s')
        }
        const [id] = unseen
        // The majority takes the order over, and replays it.
        while (mesh.ran('order').filter(({ payload }) => payload === id).length < 2) await mesh.advance('1s')
        const effects = async () => {
          await mesh.advance('3m')
          mesh.heal()
          await mesh.advance('3m')
          return [...new Set(did.filter(each => each.endsWith(` ${id}`)))]
        }
        return { mesh, id, effects }
      }

      test.each(['saga', 'workflow'])('cancel() reports that the %s has ended', async kind => {
        const { mesh, id, effects } = await completeUnseen('order', 5000, { meta: { kind } })
        expect(await mesh.until(mesh.node.cancel(id))).toBe(false)
        expect(await effects()).toEqual([`mail ${id}`])
        expect((await mesh.until(mesh.node.result(id))).state).toBe('completed')
      })

      test('a replay that times out does not roll the order back', async () => {
        const { id, effects } = await completeUnseen('order', 60_000, { timeout: '10s', retry: 2 })
        expect(await effects()).toEqual([`mail ${id}`])
      })

      test('a parent that is cancelled does not roll the order back', async () => {
        const { mesh, id, effects } = await completeUnseen('parent')
        expect(await mesh.until(mesh.node.cancel(id))).toBe(true)
        expect(await effects()).toEqual([`mail ${id}`])
      })
    },
  )

  test('a saga that is cancelled while its return is committed holds no outcome', async () => {
    const holders = new Set()
    const { hold } = HeldOutcomes.prototype
    const { mesh } = await orders({ nodes: 3 }, () => undefined)
    const spy = vi.spyOn(HeldOutcomes.prototype, 'hold').mockImplementation(function (run, outcome) {
      holders.add(this)
      return hold.call(this, run, outcome)
    })
    const { add } = StepCommits.prototype
    const delayed = []
    const delay = vi.spyOn(StepCommits.prototype, 'add').mockImplementation(function (run, passed) {
      if (isEnding(run)) delayed.push(run)
      else add.call(this, run, passed)
    })
    onTestFinished(() => [spy, delay].map(each => each.mockRestore()))
    await mesh.advance('11s')
    expect(delayed).toHaveLength(IDS.length)
    expect(await outcomes(mesh, id => mesh.node.cancel(id))).toEqual([true])
    await mesh.advance('2s')
    expect([...holders].filter(({ size }) => size > 0)).toEqual([])
  })

  test('an isolated node does not cancel a running order while another node is down', async () => {
    const rest = async (run, did, mesh) => {
      await run.step('pack', () => mesh.sleep('20s'))
      await ENDINGS['a step'](run, did)
    }
    const { mesh, did } = await orders({ nodes: 5 }, rest)
    mesh.crash(1)
    await mesh.advance('20s')
    mesh.partition([4])
    expect(await outcomes(mesh, id => mesh.nodes[4].cancel(id))).not.toContain(true)
    await mesh.advance('30s')
    mesh.heal()
    await mesh.advance('70s')
    expect(did).not.toContain('refund')
    expect(await finalStates(mesh)).toEqual(['completed'])
  })

  test('held failures open a circuit breaker', async () => {
    using hold = vi.spyOn(HeldOutcomes.prototype, 'hold')
    const mesh = await meshOf({ nodes: 3 })
    for (const node of mesh.nodes)
      node.handle('call', () => Promise.reject(new Error('down')), { circuitBreaker: true })
    const tasks = Array.from({ length: 180 }, (_, i) => ({
      name: 'call',
      retry: false,
      after: 5000 + 10 * i,
    }))
    await mesh.until(mesh.node.schedule(tasks))
    await mesh.advance(4900)
    mesh.partition([0], [1])
    await mesh.advance('2s')
    expect(hold.mock.results.filter(({ value }) => value).length).toBeGreaterThan(0)
    expect(mesh.ran('call').length).toBeLessThan(tasks.length / 2)
  })

  test('a child that times out while no side has a majority fails its parent after the partition', async () => {
    const rest = run => run.all([{ name: 'slow', timeout: '8s', retry: { max: 1 } }])
    const { mesh, did } = await orders({ nodes: 3 }, rest, { retry: { max: 1 } })
    for (const node of mesh.nodes) node.handle('slow', () => mesh.sleep('9s'))
    await mesh.advance('11s')
    mesh.partition([0], [1])
    await mesh.advance('25s')
    mesh.heal()
    await mesh.advance('30s')
    expect(did).toEqual(IDS.map(() => 'refund'))
  })

  test.each(['skip', 'cancel-old'])(
    'the minority does not apply overlap: %s to a stalled workflow',
    async overlap => {
      const { mesh, did } = await orders({ nodes: 3 }, ENDINGS['a step'], { every: '20s', overlap })
      await mesh.advance('2s')
      mesh.partition([2])
      await mesh.advance('40s')
      mesh.heal()
      await mesh.advance('16s')
      expect(did).toEqual([...IDS, ...IDS].map(() => 'ship'))
    },
  )

  test.each([...SPLITS, { nodes: 5, minority: [4], crashed: 1 }])(
    'an unconfirmed cancellation on nodes $minority of $nodes refunds no order that the majority has shipped',
    async ({ nodes, minority, crashed }) => {
      const { mesh, did } = await orders({ nodes }, ENDINGS['a step'])
      await mesh.advance('2s')
      if (crashed !== undefined) mesh.crash(crashed)
      await mesh.advance('3s')
      mesh.partition(minority)
      const answers = await outcomes(mesh, id => mesh.nodes.at(-1).cancel(id))
      expect(answers).toContain('NOT_DURABLE')
      expect(answers).not.toContain(true)
      await mesh.advance('20s')
      mesh.heal()
      await mesh.advance('20s')
      expect(did).toEqual(IDS.map(() => 'ship'))
    },
  )

  test('a step that fails while no side has a majority takes effect after the partition', async () => {
    const rest = (run, _, mesh) =>
      run.step('pack', () => mesh.sleep('5s').then(() => Promise.reject(new Error('no'))))
    const { mesh, did } = await orders({ nodes: 3 }, rest, { retry: { max: 1 } })
    await mesh.advance('11s')
    mesh.partition([0], [1])
    await mesh.advance('20s')
    expect(did).toEqual([])
    mesh.heal()
    await mesh.advance('30s')
    expect(did).toEqual(IDS.map(() => 'refund'))
    expect(await finalStates(mesh)).toEqual(['failed'])
  })

  test('in a pair, a rolled-back order stays cancelled although the other node has completed it', async () => {
    const { mesh } = await orders({ nodes: 2 }, run => run.sleep('20s'))
    await mesh.advance('2s')
    mesh.partition([1])
    await mesh.advance('20s')
    expect(await outcomes(mesh, id => mesh.node.cancel(id))).toEqual([true])
    await mesh.advance('20s')
    expect(await finalStates(mesh, mesh.nodes[1])).toEqual(['completed'])
    mesh.heal()
    await mesh.advance('20s')
    expect(await finalStates(mesh)).toEqual(['cancelled'])
  })
})
