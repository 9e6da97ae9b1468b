import { describe, expect, test } from 'vitest'
import { eventually, type LoopbackNode, listOf, liveOf, ownedOf } from '../../support/loopback-nodes.ts'
import { SharedMesh } from '../../support/shared-mesh.ts'

describe('three nodes over real connections', () => {
  const mesh = new SharedMesh()

  const ranOf = (those: readonly LoopbackNode[], prefix: string): string[] =>
    those.flatMap(({ ran }) => ran.filter(id => id.startsWith(prefix))).toSorted()

  test('share the tasks and run each once on its owner', async () => {
    const ids = Array.from({ length: 60 }, (_, i) => `task-${i}`)
    // Schedule all tasks through one node.
    const tasks = await mesh.nodes[0].node.schedule(ids.map(id => ({ id, name: 'work', after: 50 })))
    expect(tasks.every(({ copies }) => copies >= 2)).toBe(true)
    await eventually(() => ranOf(mesh.nodes, 'task-').length >= 60, 'all ran')
    expect(ranOf(mesh.nodes, 'task-')).toEqual(ids.toSorted())
    for (const { ran } of mesh.nodes) expect(ran.length).toBeGreaterThan(0)
  })

  test('each serve calls for the whole mesh', async () => {
    const [one, two, third] = mesh.nodes
    const ids = Array.from({ length: 30 }, (_, i) => `call-${String(i).padStart(2, '0')}`)
    await one.node.schedule(ids.map(id => ({ id, name: 'work', after: 60_000 })))
    const listed = await listOf(third.node.tasks({ state: 'scheduled' }))
    expect(listed.map(({ id }) => id).toSorted()).toEqual(ids)
    for (const id of ids) expect(await two.node.cancel(id)).toBe(true)
    expect(await listOf(third.node.tasks({ state: 'scheduled' }))).toEqual([])
  })

  test('forward a message to the owner of its task', async () => {
    const [one, two] = mesh.nodes
    const ids = Array.from({ length: 12 }, (_, i) => `told-${i}`)
    await one.node.schedule(ids.map(id => ({ id, name: 'work', after: 60_000 })))
    const runs = await Promise.all(ids.map(id => two.node.send(id, 'approved', { by: 'ann' })))
    expect(runs.map(run => run.split('@')[0])).toEqual(ids)
    for (const id of ids) await two.node.cancel(id)
  })

  test('return the result of a task that another node owns', async () => {
    const [one, two] = mesh.nodes
    const tasks = await Promise.all(
      Array.from({ length: 12 }, (_, i) => one.node.schedule({ id: `wait-${i}`, name: 'work', after: 200 })),
    )
    const results = await Promise.all(tasks.map(task => task.result()))
    expect(new Set(results).size).toBeGreaterThan(1)
    for (const { id } of tasks)
      expect((await two.node.runs(id)).map(({ state }) => state)).toEqual(['completed'])
  })

  test('continue when one node stops, and it rejoins with the same ID', async () => {
    const [first, second, third] = mesh.nodes
    const ids = Array.from({ length: 24 }, (_, i) => `left-${i}`)
    await first.node.schedule(ids.map(id => ({ id, name: 'work', after: 4000 })))
    const before = (await third.node.status()).store
    await mesh.all.stop(third)
    const rest = [first, second]
    await eventually(() => ranOf(rest, 'left-').length >= 24, 'all ran at the other two')
    expect(ranOf(rest, 'left-')).toEqual(ids.toSorted())
    const back = await mesh.all.start({ name: 'c', address: third.address, to: [first.address] })
    expect((await back.node.status()).store).toBe(before)
    await eventually(async () => (await liveOf(back)) === 3, 'three live nodes again')
    await eventually(async () => (await ownedOf(back)) > 0, 'it acts again')
    expect(back.ran).toEqual([])
  })
})
