/** Tests the data behind a workflow's time axis and the rows of failed tasks, in virtual time. */

import { expect, test } from 'vitest'
import { barsOf, stepSpans } from '../../dashboard/workflows/step-spans.ts'
import type { RunView } from '../../src/model/task/views.ts'
import { meshOf } from '../testing/meshes.ts'

const childIdsOf = ({ children = [] }: RunView): string[] =>
  children.flatMap(({ idPrefix, count }) => Array.from({ length: count }, (_, i) => `${idPrefix}${i + 1}`))

test.each([2, 40])(
  'a workflow has a time axis and lists its %i children, also after it ends',
  async count => {
    const mesh = await meshOf({ nodes: 1 })
    const started: string[] = []
    mesh.node.handle('pack', run => void started.push(run.taskId))
    mesh.node.handle('order', async run => {
      await run.step('charge', () => mesh.sleep(2000))
      await run.sleep('10s', { name: 'cool-off' })
      await run.all(
        Array.from({ length: count }, (_, payload) => ({ name: 'pack', payload })),
        { name: 'parcels' },
      )
      await run.waitFor('shipped')
    })
    await mesh.node.schedule({ id: 'o', name: 'order' })
    await mesh.advance('20s')
    for (const state of ['waiting', 'completed']) {
      const [run] = (await mesh.node.runs('o')) as [RunView]
      expect(run).toMatchObject({ state, children: [{ step: 'parcels', count }] })
      expect(childIdsOf(run).sort()).toEqual(started.sort())
      const { axis, spans } = stepSpans(run, mesh.now)
      const seconds = (at: number): number => Math.round((at - axis.from) / 1000)
      expect([...spans].map(([{ name }, { from, to }]) => `${name} ${seconds(from)}-${seconds(to)}`)).toEqual(
        ['charge 0-2', 'cool-off 2-12', 'parcels 12-12', 'shipped 12-20'],
      )
      if (state === 'waiting') await mesh.node.send('o', 'shipped')
      await mesh.advance('5s')
    }
  },
)

test('sleeps and waits that overlap other steps are drawn from their own start', async () => {
  const mesh = await meshOf({ nodes: 1 })
  mesh.node.handle('pack', () => mesh.sleep('14s'))
  mesh.node.handle('order', async run => {
    await run.step('charge', () => mesh.sleep('2s'))
    await Promise.all([run.sleep('10s', { name: 'cool-off' }), run.step('mail', () => mesh.sleep('6s'))])
    await Promise.all([
      run.sleep('4s', { name: 'remind' }),
      run.waitFor('paid'),
      run.all([{ name: 'pack' }], { name: 'parcels' }),
    ])
  })
  const bars = async (): Promise<string[]> => {
    const [run] = (await mesh.node.runs('o')) as [RunView]
    const { axis, spans } = stepSpans(run, mesh.now)
    const seconds = (at: number): number => Math.round((at - axis.from) / 1000)
    return [...spans].map(([{ name }, { from, to }]) => `${name} ${seconds(from)}-${seconds(to)}`).sort()
  }
  await mesh.node.schedule({ id: 'o', name: 'order' })
  await mesh.advance('24s')
  const before = ['charge 0-2', 'cool-off 2-12', 'mail 2-8', 'paid 12-24']
  expect(await bars()).toEqual([...before, 'parcels 12-24', 'remind 12-16'])
  await mesh.node.send('o', 'paid')
  await mesh.advance('20s')
  expect(await mesh.node.runs('o')).toMatchObject([{ state: 'completed' }])
  expect(await bars()).toEqual([...before, 'parcels 12-26', 'remind 12-16'])
})

test('a failed workflow lists each retried child once, and failed tasks have their error message', async () => {
  const mesh = await meshOf({ nodes: 1 })
  mesh.node.handle('parent', run => run.all([{ name: 'child', retry: false }]))
  mesh.node.handle('child', () => Promise.reject(new Error('x'.repeat(1000))))
  await mesh.node.schedule({ id: 'p', name: 'parent', retry: { max: 2, kind: 'fixed', base: 1 } })
  await mesh.node.schedule({ id: 'often', name: 'child', every: '4s', retry: false })
  await mesh.advance('10s')
  const [run] = (await mesh.node.runs('p')) as [RunView]
  const errorMessage = 'x'.repeat(300)
  const dead = await Array.fromAsync(mesh.node.tasks({ name: 'child', state: 'dead' }))
  expect(dead).toMatchObject([{ errorMessage }])
  expect(childIdsOf(run)).toEqual([dead[0]?.id])
  expect(await mesh.node.task('often')).toMatchObject({ lastRun: { errorMessage } })
})

test('a long loop is drawn with few bars, which stay inside the axis', () => {
  const spans = Array.from({ length: 100_000 }, (_, i) => ({ from: 2 * i - 50, to: 2 * i - 49 }))
  expect(barsOf(spans, { from: 0, to: 100_000 })).toEqual([{ from: 0, to: 1 }])
})
