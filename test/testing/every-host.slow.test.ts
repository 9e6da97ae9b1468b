/** Tests the `on` option, which runs a task on every host. */

import { describe, expect, test } from 'vitest'
import type { Run, TaskOptions } from '../../src/index.ts'
import { hostReportOf } from '../../src/model/task/hosts/host-report.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

const START = Date.UTC(2030, 0, 1, 0, 0, 1)
const TASK = { id: 'clean', name: 'clean', on: 'all' } as const

function fleetOf(nodes: number, clean: (run: Run) => unknown = () => 'cleaned'): Promise<TestMesh> {
  return meshOf({ nodes, startAt: START, handlers: { clean } })
}

/** Returns the state of each host in the task's finished runs, oldest run first. */
async function reportsOf(mesh: TestMesh, id = 'clean'): Promise<string[]> {
  return (await mesh.node.runs(id))
    .toSorted((a, b) => a.scheduledAt - b.scheduledAt)
    .flatMap(run => hostReportOf(run) ?? [])
    .map(({ hosts }) => hosts.map(({ host, state }) => `${host} ${state}`).join(', '))
}

const startedOn = (mesh: TestMesh): number[] =>
  mesh
    .ran('clean')
    .map(({ node }) => node)
    .sort()

async function ownerOf(mesh: TestMesh): Promise<number> {
  const { range } = await mesh.node.ring('clean')
  return Number(range?.list.find(({ acts }) => acts)?.node.match(/\d+$/)?.[0])
}

test('each occurrence runs once on every host, with the payload and the time of the occurrence', async () => {
  const mesh = await fleetOf(3, ({ payload, scheduledAt }) => [payload, scheduledAt])
  await mesh.node.schedule({ ...TASK, every: '1m', payload: 'tmp' })
  await mesh.advance('125s')
  expect(startedOn(mesh)).toEqual([0, 0, 1, 1, 2, 2])
  const [last] = await mesh.node.runs('clean')
  expect(last?.result).toEqual({
    hosts: [0, 1, 2].map(n => ({
      ...{ host: `node-${n}`, state: 'completed', task: `${last?.id}/c0.1.${n + 1}` },
      result: ['tmp', last?.scheduledAt],
    })),
  })
  expect((await mesh.node.status()).handlers).toEqual(['clean'])
})

test('a label selects the hosts, and a task without a matching host fails', async () => {
  const mesh = await fleetOf(2)
  for (const label of ['node-1', 'node:node-1']) {
    const task = await mesh.node.schedule({ name: 'clean', on: 'all', label })
    expect(await mesh.until(task.result())).toMatchObject({ label, hosts: [{ host: 'node-1' }] })
  }
  const task = await mesh.node.schedule({ name: 'clean', on: 'all', label: 'gpu' })
  await expect(mesh.until(task.result())).rejects.toThrow(
    'No host has the handler "clean" and the label "gpu"',
  )
})

test('a host that registers the handler later takes part in the next occurrence', async () => {
  const mesh = await meshOf({ nodes: 2, startAt: START })
  mesh.nodes[0]?.handle('clean', () => 1)
  await mesh.node.schedule({ ...TASK, every: '1m' })
  await mesh.advance('65s')
  mesh.nodes[1]?.handle('clean', () => 1)
  await mesh.advance('1m')
  expect(await reportsOf(mesh)).toEqual(['node-0 completed', 'node-0 completed, node-1 completed'])
})

test('a failing host is retried alone, fails the run, and can be retried by its own task', async () => {
  const mesh = await fleetOf(2)
  let isBroken = true
  mesh.nodes[1]?.handle('clean', () => {
    if (isBroken) throw new Error('disk is read-only')
  })
  const task = await mesh.node.schedule({ ...TASK, retry: 2 })
  await expect(mesh.until(task.result())).rejects.toMatchObject({
    message: expect.stringContaining('failed on node-1; completed on 1 host. First error: disk is read-only'),
    cause: {
      hosts: [
        { host: 'node-1', state: 'failed' },
        { host: 'node-0', result: 'cleaned' },
      ],
    },
  })
  expect(startedOn(mesh)).toEqual([0, 1, 1])
  await expect(mesh.node.retry('clean')).rejects.toMatchObject({ code: 'CONFLICT' })
  isBroken = false
  const [run] = await mesh.node.runs('clean')
  await mesh.node.retry(run?.error?.hosts?.[0]?.task ?? '')
  await mesh.advance('5s')
  expect(mesh.ran({ node: 1, outcome: 'completed' })).toHaveLength(1)
  expect(mesh.ran({ node: 0 })).toHaveLength(1)
})

test('an absent host is reported, collects no work, and does not delay the other hosts', async () => {
  const mesh = await fleetOf(3)
  await mesh.node.schedule({ ...TASK, every: '10s' })
  await mesh.advance('12s')
  await mesh.nodes[2]?.close()
  await mesh.advance('80s')
  expect(mesh.ran({ node: 0 })).toHaveLength(9)
  expect((await Array.fromAsync(mesh.node.tasks())).map(({ id }) => id)).toEqual(['clean'])
  const [last] = await mesh.node.runs('clean')
  expect(hostReportOf(last ?? {})?.hosts[0]).toEqual({
    ...{ host: 'node-2', state: 'absent' },
    absentSince: START + 19_000,
  })
  await mesh.restart(2)
  await mesh.advance('10s')
  expect(mesh.ran({ node: 2 })).toHaveLength(2)
  const reports = await reportsOf(mesh)
  expect(reports.map(report => report.includes('node-2 absent'))).toEqual([
    false,
    ...Array(8).fill(true),
    false,
  ])
})

test('reports stop listing a host that has been absent for a week', async () => {
  const mesh = await fleetOf(3)
  await mesh.node.schedule({ ...TASK, every: '4d', first: 'now' })
  await mesh.advance('1s')
  await mesh.nodes[2]?.close()
  await mesh.advance('12d')
  expect((await reportsOf(mesh)).map(report => report.includes('absent'))).toEqual([false, true, true, false])
})

test('a host that restarts during an occurrence runs that occurrence when it returns', async () => {
  const mesh = await fleetOf(3)
  await mesh.node.schedule({ ...TASK, every: '1m', first: 'now' })
  await mesh.advance('50s')
  await mesh.nodes[2]?.close()
  await mesh.advance('20s')
  await mesh.restart(2)
  await mesh.advance('20s')
  expect(startedOn(mesh)).toEqual([0, 0, 1, 1, 2, 2])
})

test('a host that is lost during its run fails the run, and the schedule continues', async () => {
  const mesh: TestMesh = await fleetOf(3, () => mesh.sleep('5s'))
  await mesh.node.schedule({ ...TASK, every: '2m', first: 'now', overlap: 'skip' })
  await mesh.advance('1s')
  mesh.crash(2)
  await mesh.advance('130s')
  expect(await reportsOf(mesh)).toEqual(['node-2 failed, node-0 completed, node-1 completed'])
  expect(mesh.ran({ node: 0 })).toHaveLength(2)
})

describe.each(['at-least-once', 'at-most-once', 'exactly-once'] as const)('%s', guarantee => {
  test.each([-1, 1, 4, 8, 2000])('a crash of the owner %d ms after the due time skips no host', async ms => {
    const mesh: TestMesh = await meshOf({ nodes: 3, startAt: START })
    const owner = await ownerOf(mesh)
    const hosts = [0, 1, 2].filter(node => node !== owner)
    for (const node of hosts) mesh.nodes[node]?.handle('clean', () => mesh.sleep('3s'))
    const at = mesh.now + 5000
    await mesh.node.schedule({ ...TASK, at, guarantee })
    await mesh.advanceTo(at + ms)
    mesh.crash(owner)
    const survivor = mesh.nodes[hosts[0] as number]
    await mesh.advance('25s')
    const [run] = (await survivor?.runs('clean')) ?? []
    const results = hostReportOf(run ?? {})?.hosts ?? []
    expect(results.map(({ host }) => host).sort()).toEqual(hosts.map(node => `node-${node}`))
    if (guarantee === 'at-most-once') expect(startedOn(mesh)).toEqual(hosts)
    else expect(results.map(({ state }) => state)).toEqual(['completed', 'completed'])
  })
})

test("a handler's limits count the runs on the hosts only", async () => {
  const mesh = await meshOf({ nodes: 2, startAt: START })
  for (const node of mesh.nodes)
    node.handle('clean', () => mesh.sleep('2s'), { limit: { rate: '2/h', concurrency: 1 } })
  const task = await mesh.node.schedule(TASK)
  await mesh.until(task.result(), { within: '40m' })
  const [first, second] = mesh.ran('clean')
  expect(second?.at).toBeGreaterThanOrEqual(first?.endedAt ?? Number.NaN)
})

test('cancelling the task, or removing the option, stops the runs on the hosts', async () => {
  const mesh: TestMesh = await fleetOf(1, ({ signal }) => mesh.sleep('20s', { signal }))
  const changes = [
    () => mesh.node.schedule({ ...TASK, on: undefined, every: '1d' }),
    () => mesh.node.cancel('clean'),
  ]
  for (const change of changes) {
    await mesh.node.schedule({ ...TASK, every: '1d' })
    await mesh.node.trigger('clean')
    await mesh.advance('3s')
    await change()
    await mesh.advance('1m')
  }
  expect(mesh.ran('clean').map(({ outcome }) => outcome)).toEqual(['aborted', 'aborted'])
})

test.each(['at-least-once', 'exactly-once'] as const)(
  'a running one-off %s task that loses the option runs on one worker',
  async guarantee => {
    const mesh: TestMesh = await fleetOf(2, ({ signal }) => mesh.sleep('10s', { signal }))
    await mesh.node.schedule({ ...TASK, guarantee })
    await mesh.advance('3s')
    await mesh.until(mesh.node.schedule({ ...TASK, guarantee, on: undefined }))
    await mesh.advance('15s')
    expect(mesh.ran('clean').map(({ outcome }) => outcome)).toEqual(['aborted', 'aborted', 'completed'])
  },
)

test('a backfill runs each past occurrence on every host', async () => {
  const mesh = await fleetOf(2)
  await mesh.node.schedule({ ...TASK, cron: '@daily' })
  await mesh.node.backfill('clean', { since: '2029-12-30T00:00Z', until: '2029-12-31T12:00Z' })
  await mesh.advance('5s')
  expect(startedOn(mesh)).toEqual([0, 0, 1, 1])
  expect(new Set(mesh.ran('clean').map(({ scheduledAt }) => scheduledAt)).size).toBe(2)
})

test('a recurring broadcast survives a restart, and the repeated call adds no task', async () => {
  const mesh = await meshOf({ nodes: 2, startAt: START })
  const start = async (index: number): Promise<void> => {
    mesh.nodes[index]?.handle('clean', () => 1, { broadcast: true })
    await mesh.until(mesh.nodes[index]!.broadcast({ name: 'clean', every: '1m' }))
  }
  for (const index of [0, 1]) await start(index)
  await mesh.advance('65s')
  await mesh.nodes[1]?.close()
  await mesh.restart(1)
  await start(1)
  await mesh.advance('1m')
  expect(startedOn(mesh)).toEqual([0, 0, 1, 1])
  expect(await Array.fromAsync(mesh.node.tasks())).toMatchObject([{ policy: { on: 'broadcast' } }])
})

test('a selection that cannot work is rejected', async () => {
  const { node } = await fleetOf(1)
  const tasks: Array<[TaskOptions, string]> = [
    [{ ...TASK, on: 'some' as 'all' }, 'on'],
    [{ ...TASK, label: 'process-0123456789abcdef' }, 'label'],
    [{ ...TASK, on: 'broadcast', label: 'node:web-1' }, 'label'],
  ]
  for (const [task, field] of tasks)
    await expect(node.schedule(task)).rejects.toMatchObject({ code: 'INVALID', field })
  await expect(node.broadcast({ name: 'clean', on: 'all' })).rejects.toMatchObject({ field: 'on' })
})
