/** A cancelled run invokes its handler once more to run `finally` blocks and compensations. */

import { expect, test } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const book = (run: Run, did: string[], what: string, work: () => unknown = () => undefined) =>
  run.step(
    what,
    async () => {
      await work()
      did.push(what)
      return `${what} 7`
    },
    { undo: (booking, { signal }) => did.push(`undo ${booking}${signal.aborted ? ', aborted' : ''}`) },
  )

async function begun(work: (run: Run, mesh: TestMesh) => unknown, { nodes = 1, task = {} } = {}) {
  const mesh: TestMesh = await meshOf({ nodes, handlers: { work: (run: Run) => work(run, mesh) } })
  await mesh.node.schedule({ id: 'a', name: 'work', payload: 'to Rome', ...task })
  await mesh.advance('1m')
  return mesh
}

test.each([
  [1, 'at-least-once'],
  [3, 'at-least-once'],
  [3, 'exactly-once'],
])(
  'cancelling a waiting run executes its finally block and compensations (%i nodes, %s)',
  async (nodes, guarantee) => {
    const did: string[] = []
    const ids = new Set<string>()
    const work = async (run: Run) => {
      ids.add(`${run.id} ${run.taskId} ${run.payload} ${run.tenant}`)
      if (run.signal.aborted) did.push(run.signal.reason.message)
      await book(run, did, 'car')
      await book(run, did, 'room')
      try {
        await run.waitFor('go')
      } finally {
        await run.step('unlock', () => did.push('unlock'), { always: true })
      }
    }
    const mesh = await begun(work, { nodes, task: { guarantee, tenant: 'acme' } })
    await mesh.node.cancel('a')
    expect((await mesh.node.runs('a'))[0]?.state).toBe('cancelled')
    await mesh.advance('5s')
    expect(did).toEqual(['car', 'room', 'the run was cancelled', 'unlock', 'undo room 7', 'undo car 7'])
    expect(ids.size).toBe(1)
    expect(await Array.fromAsync(mesh.node.tasks())).toEqual([])
    expect((await mesh.node.status()).counters.failed).toBe(0)
  },
)

test('cleanup starts no regular step despite a catch block, a loop and an unawaited wait', async () => {
  const did: string[] = []
  const mesh = await begun(async run => {
    await book(run, did, 'car')
    void run.waitFor('news').then(() => did.push('news'))
    for (;;) {
      await run.waitFor('go').catch(() => undefined)
      await run.step('ship', () => did.push('ship')).catch(() => undefined)
    }
  })
  await mesh.node.cancel('a')
  await mesh.advance('1m')
  expect(did).toEqual(['car', 'undo car 7'])
})

test.each([0, 1])(
  'a step that finishes after the cancel is compensated too (%i earlier steps)',
  async before => {
    const did: string[] = []
    const mesh = await begun(async (run, mesh) => {
      if (before > 0) await book(run, did, 'car')
      await book(run, did, 'room', () => mesh.sleep('10m'))
      await book(run, did, 'flight')
    })
    await mesh.node.cancel('a')
    await mesh.advance('8m')
    expect(did).toHaveLength(before)
    await mesh.advance('2m')
    expect(did).toEqual(before > 0 ? ['car', 'room', 'undo room 7', 'undo car 7'] : ['room', 'undo room 7'])
  },
)

test('steps are compensated even if the handler first checks its abort signal', async () => {
  const did: string[] = []
  const mesh = await begun(async run => {
    run.signal.throwIfAborted()
    await book(run, did, 'car')
    await run.sleep('1 day')
  })
  await mesh.node.cancel('a')
  await mesh.advance('1s')
  expect(did).toEqual(['car', 'undo car 7'])
})

test('cleanup survives a crash and does not block reuse of the task ID', async () => {
  const did: string[] = []
  const work = async (run: Run) => {
    await run.step('car', () => did.push(`car ${run.payload}`), {
      undo: () => mesh.sleep('10s').then(() => did.push(`undo ${run.payload}`)),
    })
    await run.sleep('1 day')
  }
  const mesh = await begun(work)
  await mesh.node.cancel('a')
  await mesh.node.schedule({ id: 'a', name: 'work', payload: 'to Oslo' })
  await mesh.advance('1s')
  mesh.crash(0, { powerCut: true })
  await mesh.restart(0)
  await mesh.advance('1m')
  expect(did).toEqual(['car to Rome', 'car to Oslo', 'undo to Rome'])
})

test('a failed cleanup becomes a dead task whose retry only runs the remaining compensations', async () => {
  const did: string[] = []
  let isBroken = true
  const mesh = await begun(async run => {
    await book(run, did, 'car')
    const undo = () => {
      if (isBroken) throw new Error('the hotel is closed')
      did.push('undo room')
    }
    await run.step('room', () => 1, { undo })
    await run.sleep('1 day')
    did.push('travel')
  })
  await mesh.node.cancel('a')
  await mesh.advance('2d')
  const [dead] = await Array.fromAsync(mesh.node.tasks({ state: 'dead' }))
  expect((await mesh.node.runs(dead?.id as string))[0]?.error?.message).toContain('the hotel is closed')
  isBroken = false
  await mesh.node.retry(dead?.id as string)
  await mesh.advance('2 days')
  expect(did).toEqual(['car', 'undo car 7', 'undo room'])
  expect(await Array.fromAsync(mesh.node.tasks())).toEqual([])
})

test('children cancelled with their parent clean up, but an at-most-once run is not replayed', async () => {
  const did: string[] = []
  const part = async (run: Run<string>) => {
    await book(run, did, run.payload)
    await run.sleep('1 day')
  }
  const mesh = await meshOf({
    nodes: 3,
    handlers: { part, work: (run: Run) => run.all([{ name: 'part', payload: 'car' }]) },
  })
  await mesh.node.schedule([
    { id: 'a', name: 'work' },
    { id: 'b', name: 'part', payload: 'room', guarantee: 'at-most-once' },
  ])
  await mesh.advance('1m')
  await Promise.all(['a', 'b'].map(id => mesh.node.cancel(id)))
  await mesh.advance('1m')
  expect(did.toSorted()).toEqual(['car', 'room', 'undo car 7'])
})

test('a step is not tried again after the cancel', async () => {
  let tries = 0
  const mesh = await begun(async (run, mesh) => {
    const ship = async ({ signal }: { signal: AbortSignal }) => {
      tries++
      await mesh.sleep('2m')
      signal.throwIfAborted()
    }
    await run.step('ship', ship, { retry: { kind: 'fixed', base: '100ms', max: 5 } })
  })
  await mesh.node.cancel('a')
  await mesh.advance('1h')
  expect([tries, await Array.fromAsync(mesh.node.tasks())]).toEqual([1, []])
})

test.each(['a wait', 'a step'])(
  'a handler that checks its abort signal runs the finally block around %s',
  async where => {
    const did: string[] = []
    const mesh = await begun(async (run, mesh) => {
      run.signal.throwIfAborted()
      await run.step('lock', () => did.push('lock'))
      if (where === 'a wait') run.signal.throwIfAborted()
      try {
        if (where === 'a wait') await run.waitFor('go')
        else await run.step('pack', ({ signal }) => mesh.sleep('2m').then(() => signal.throwIfAborted()))
      } finally {
        await run.step('unlock', () => did.push('unlock'), { always: true })
      }
    })
    await mesh.node.cancel('a')
    await mesh.advance('5m')
    expect(did).toEqual(['lock', 'unlock'])
  },
)

test('a handler that checks its abort signal stops after the step in which it was cancelled', async () => {
  const did: string[] = []
  const mesh = await begun(async (run, mesh) => {
    run.signal.throwIfAborted()
    await book(run, did, 'car', () => mesh.sleep('2m'))
    run.signal.throwIfAborted()
    did.push('drive off')
  })
  await mesh.node.cancel('a')
  await mesh.advance('5m')
  expect(did).toEqual(['car', 'undo car 7'])
})

test('a loop that catches all errors runs its finally block once', async () => {
  const did: string[] = []
  const mesh = await begun(async run => {
    await book(run, did, 'car')
    for (;;) {
      try {
        await run.waitFor('go')
      } catch {
        did.push('caught')
      } finally {
        await run.step('unlock', () => did.push('unlock'), { always: true })
      }
    }
  })
  await mesh.node.cancel('a')
  await mesh.advance('1m')
  expect(did).toEqual(['car', 'caught', 'unlock', 'undo car 7'])
})
