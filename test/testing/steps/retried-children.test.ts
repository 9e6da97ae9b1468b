/** A child that its parent has retried stores a note. The note must survive, and users must not notice it. */

import { expect, test, vi } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { ChildTasks } from '../../../src/engine/runs/steps/children.ts'
import { meshOf } from '../meshes.ts'

vi.setConfig({ restoreMocks: true })

/** The child fails, and fails again after a manual retry of its parent. */
async function failedTwice(work: (run: Run) => unknown = () => undefined) {
  const mesh = await meshOf({ nodes: 1 })
  let child = ''
  mesh.node.handle('parent', run => run.all([{ name: 'child', retry: false }]))
  mesh.node.handle('child', async run => {
    child = run.taskId
    await work(run)
    if (run.attempt <= 2) throw new Error('broken')
  })
  await mesh.node.schedule({ id: 't', name: 'parent' })
  await mesh.advance('10s')
  await mesh.node.retry('t')
  await mesh.advance('10s')
  return { mesh, child }
}

test('a child without steps shows none', async () => {
  const { mesh, child } = await failedTwice()
  const [run] = await mesh.node.runs(child)
  expect(run).toMatchObject({ state: 'failed', attempt: 2 })
  expect(run).not.toHaveProperty('steps')
})

test('a child without steps can be retried with ignoreStepChanges', async () => {
  const { mesh, child } = await failedTwice()
  await mesh.node.retry(child, { ignoreStepChanges: true })
  await mesh.advance('10s')
  expect((await mesh.node.runs('t'))[0]?.state).toBe('completed')
})

test.each<[string, (run: Run) => unknown]>([
  ['was compensated', run => run.step('reserve', () => 1, { undo: () => undefined })],
  ['has restarted', run => run.attempt === 2 && run.payload === undefined && run.restart(1)],
])('the outcome notice of a child that %s identifies the retry', async (_, work) => {
  const ended = vi.spyOn(ChildTasks.prototype, 'ended')
  await failedTwice(work)
  expect(ended.mock.calls.map(([, notice]) => typeof notice.retriedAs)).toEqual(['undefined', 'string'])
})

test.each([{ retriedAs: null }, { retriedAs: 1 }, { round: -2 }, { round: 0.5 }, { round: 1e300 }])(
  'a restored notice with %j is rejected',
  async damage => {
    const mesh = await meshOf({ nodes: 1 })
    mesh.node.handle('parent', run => run.all([{ name: 'child' }]))
    await mesh.node.schedule({ id: 't', name: 'parent' })
    await mesh.advance('1s')
    const [run] = await mesh.node.runs('t')
    const parent = { task: 't', life: run?.scheduledAt, instant: run?.scheduledAt, child: 'all/1' }
    const notices = [{ kind: 'child', at: 1, content: { parent, ok: false, isDead: true, ...damage } }]
    const restoring = (mesh.node as unknown as LocalNode).restoreInbox('t', { notices } as never)
    await expect(restoring.then(() => mesh.advance('1s'))).rejects.toMatchObject({ code: 'INVALID' })
  },
)

test('a child that replaces a cancelled one keeps its steps when it is retried', async () => {
  const charged: string[] = []
  const mesh = await meshOf({
    handlers: {
      parent: (run: Run) => run.all([{ name: 'child', retry: false }]),
      child: async (run: Run) => {
        await run.step('charge', () => void charged.push(run.taskId))
        if (run.attempt < 3) throw new Error('broken')
      },
    },
  })
  await mesh.node.schedule({ id: 'a', name: 'parent' })
  await mesh.advance('10s')
  await mesh.node.cancel(charged[0] as string)
  for (let i = 0; i < 3; i++) {
    await mesh.node.retry('a')
    await mesh.advance('1m')
  }
  expect(await mesh.node.runs('a')).toMatchObject([{ state: 'completed', attempt: 4 }])
  expect(charged).toHaveLength(2)
})
