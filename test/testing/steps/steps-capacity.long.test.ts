/**
 * Large step results are stored outside their run in chunks. The chunks are reassembled on replay and deleted with the
 * run.
 */

import { expect, test, vi } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import { MeshRecords } from '../../../src/engine/store/mesh-records.ts'
import { TaskStore } from '../../../src/engine/store/task-store.ts'
import { toExportedTask } from '../../../src/model/task/options/export.ts'
import { Steps } from '../../../src/model/task/steps/steps.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const textOf = (n: number, length: number): string => `${n} "ü€😀" `.padEnd(length, String(n % 10))

async function piecesOf({ node }: TestMesh): Promise<readonly string[]> {
  return (await Array.fromAsync(node.tasks({ whole: true }))).flatMap(({ pieces = [] }) => pieces)
}

async function left({ node }: TestMesh, ids: readonly string[]): Promise<number> {
  return (await Promise.all(ids.map(id => node.task(id)))).filter(task => task !== null).length
}

test.each([1, 3])(
  'a run with 300 steps of 100 KB resumes after a crash and leaves no chunks (%i nodes)',
  async nodes => {
    let calls = 0
    const agent = async (run: Run) => {
      const wrong: number[] = []
      for (let n = 0; n < 300; n++) {
        const answer = await run.step('think', () => ++calls && textOf(n, 100_000))
        if (answer !== textOf(n, 100_000)) wrong.push(n)
        if (n === 199) await run.waitFor('go')
      }
      await run.sleep('1h')
      return wrong
    }
    const mesh = await meshOf({ nodes, handlers: { agent } })
    await mesh.node.schedule({ id: 'a', name: 'agent' })
    await mesh.advance('1m')
    const owner = mesh.runs[0]?.node as number
    mesh.crash(owner, { powerCut: true })
    if (nodes > 1) await mesh.advance('30s')
    const decoded = vi.spyOn(MeshRecords.prototype, 'pageOf')
    await mesh.restart(owner, { wipe: nodes > 1 })
    await mesh.advance('1m')
    const pages = await Promise.all(decoded.mock.results.map(({ value }) => value))
    decoded.mockRestore()
    // The range transfer reads each chunk a few times, so its cost is not quadratic.
    expect(pages.reduce((sum, { heads }) => sum + heads.length, 0)).toBeLessThan(10 * 200)
    await mesh.node.send('a', 'go')
    await mesh.advance('1m')
    const pieces = await piecesOf(mesh)
    expect([pieces.length, await left(mesh, pieces)]).toEqual([290, 290])
    expect((await Array.fromAsync(mesh.node.tasks())).map(({ id }) => id)).toEqual(['a'])
    expect((await mesh.node.runs('a'))[0]?.steps?.[50]).toMatchObject({
      name: 'think#51',
      bytes: expect.any(Number),
    })
    expect((await mesh.until(mesh.node.result('a'))).result).toEqual([])
    await mesh.advance('1m')
    expect([calls, await left(mesh, pieces)]).toEqual([300, 0])
  },
)

test('exceeding 4 MiB per step or 64 MiB per run fails the run permanently', async () => {
  const most = 4 * 1024 * 1024 - 2
  const work = async (run: Run<number>) => {
    for (;;) await run.step('load', () => 'x'.repeat(run.payload))
  }
  const mesh = await meshOf({ nodes: 3, handlers: { work } })
  await mesh.node.schedule([most, most + 1].map((payload, i) => ({ id: `t${i}`, name: 'work', payload })))
  await mesh.advance('1m')
  const [[full], [large]] = await Promise.all([mesh.node.runs('t0'), mesh.node.runs('t1')])
  expect([full?.error?.code, full?.steps?.length, full?.attempt]).toEqual(['TOO_MANY', 16, 1])
  expect([large?.error?.code, large?.attempt]).toEqual(['INVALID', 1])
  // The chunks are kept for a retry and deleted with the task.
  const pieces = await piecesOf(mesh)
  expect(await left(mesh, pieces)).toBe(16 * 22)
  await mesh.node.cancel('t0')
  await mesh.advance('1m')
  expect(await left(mesh, pieces)).toBe(0)
})

test('messages and child results are chunked, and restart() keeps only unreceived messages', async () => {
  const work = async (run: Run) => {
    if (run.payload === undefined) {
      const parts = await run.all<string>(
        Array.from({ length: 20 }, (_, payload) => ({ name: 'part', payload })),
      )
      await run.sleep('1h')
      const first = await run.waitFor('note')
      return run.restart([
        parts.every((part, n) => part === textOf(n, 100_000)),
        first === textOf(1, 200_000),
      ])
    }
    await run.sleep('1h')
    return [run.payload, (await run.waitFor('note')) === textOf(2, 200_000)]
  }
  const mesh = await meshOf({ handlers: { work, part: (run: Run<number>) => textOf(run.payload, 100_000) } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  for (const n of [1, 2]) await mesh.node.send('a', 'note', textOf(n, 200_000))
  const pieces = await piecesOf(mesh)
  await mesh.advance('90m')
  expect([pieces.length, await left(mesh, pieces)]).toEqual([14, 2])
  expect((await mesh.until(mesh.node.result('a'))).result).toEqual([[true, true], true])
})

test('the compensation of a cancelled run receives a chunked result', async () => {
  const undone: boolean[] = []
  const work = async (run: Run) => {
    await run.step('load', () => textOf(1, 500_000), {
      undo: text => undone.push(text === textOf(1, 500_000)),
    })
    await run.sleep('1h')
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  const pieces = await piecesOf(mesh)
  await mesh.node.cancel('a')
  await mesh.advance('1m')
  expect([undone, pieces.length, await left(mesh, pieces)]).toEqual([[true], 3, 0])
})

test('an imported run is blocked until its chunks arrive, and keeps its steps after a crash', async () => {
  let calls = 0
  const work = async (run: Run) => {
    const text = await run.step('load', () => ++calls && textOf(1, 500_000))
    await run.sleep('1h')
    return text === textOf(1, 500_000)
  }
  const from = await meshOf({ handlers: { work } })
  await from.node.schedule({ id: 'a', name: 'work' })
  await from.advance('1m')
  const lines = (await Array.fromAsync(from.node.tasks({ whole: true }))).map(toExportedTask)
  const pieces = await Promise.all((await piecesOf(from)).map(id => from.node.task(id)))
  const to = await meshOf({ handlers: { work } })
  await to.node.scheduleEach(lines)
  to.crash(0)
  await to.restart(0)
  await to.advance('2h')
  expect((await to.node.runs('a'))[0]?.held?.text).toBe("because the stored result of 'load' is missing")
  await to.node.scheduleEach(pieces.map(piece => ({ ...toExportedTask(piece as never), paused: false })))
  expect([(await to.until(to.node.result('a'), { within: '5m' })).result, calls]).toEqual([true, 1])
})

test('adding a step or message does not scan all stored steps', async () => {
  const work = async (run: Run) => {
    await run.sleep('1h')
    let sum = 0
    for (let n = 0; n < 12_000; n++) sum += await run.step('add', async () => n)
    for (let n = 0; n < 3000; n++) sum += await run.waitFor<number>('more')
    await run.sleep('1h')
    return sum
  }
  const looks = vi.spyOn(Steps.prototype, 'values')
  const created = vi.spyOn(TaskStore.prototype, 'created')
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  await Promise.all(Array.from({ length: 3000 }, () => mesh.node.send('a', 'more', 1)))
  const { result } = await mesh.until(mesh.node.result('a'))
  const counts = [looks, created].map(spy => spy.mock.calls.length)
  vi.restoreAllMocks()
  expect(result).toBe((12_000 * 11_999) / 2 + 3000)
  expect(counts[0]).toBeLessThan(100)
  expect(counts[1]).toBe(1)
})

test('cancelling a run deletes the chunks of its unreceived messages', async () => {
  const mesh = await meshOf({ handlers: { work: (run: Run) => run.sleep('1h') } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  for (let n = 0; n < 7; n++) await mesh.node.send('a', 'note', textOf(n, 190_000))
  const pieces = await piecesOf(mesh)
  await mesh.node.cancel('a')
  await mesh.advance('1m')
  expect([pieces.length, await left(mesh, pieces)]).toEqual([2, 0])
})

test.each([1, 3])('the chunks that a cleanup needs outlive the cancelled task (%i nodes)', async nodes => {
  const undone: number[] = []
  let isBroken = true
  const undo = (text: string) => {
    if (isBroken) throw new Error('not now')
    undone.push(text.length)
  }
  const work = async (run: Run) => {
    await run.step('load', () => textOf(1, 500_000), { undo })
    await run.sleep('1h')
  }
  const mesh = await meshOf({ nodes, handlers: { work } })
  const task = await mesh.node.schedule({ key: 'a', keyTtl: '1m', name: 'work' })
  await mesh.advance('1m')
  const pieces = await piecesOf(mesh)
  await mesh.node.cancel((await mesh.node.runs(task.id))[0]?.id as string)
  // The clean-up task is retried for about a day before it becomes a dead letter.
  await mesh.advance('2d')
  isBroken = false
  for await (const { id } of mesh.node.tasks({ state: 'dead' })) await mesh.node.retry(id)
  await mesh.advance('1m')
  expect([undone, await left(mesh, pieces)]).toEqual([[500_000], 0])
})

test('a run can receive a message backlog close to its storage limit', async () => {
  const work = async (run: Run) => {
    await run.sleep('1h')
    let length = 0
    for (let n = 0; n < 250; n++) length += (await run.waitFor<string>('note')).length
    return length
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  for (let n = 0; n < 250; n++) await mesh.node.send('a', 'note', 'x'.repeat(250_000))
  expect((await mesh.until(mesh.node.result('a'), { within: '2h' })).result).toBe(250 * 250_000)
})

test('a run with many stored steps is not replayed for each message of a stream', async () => {
  let entries = 0
  const work = async (run: Run) => {
    entries++
    let sum = 0
    for (let n = 0; n < 1500; n++) sum += await run.waitFor<number>('more')
    await run.waitFor('end')
    return sum
  }
  const mesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  for (let n = 0; n < 1500; n++) {
    await mesh.node.send('a', 'more', 1)
    await mesh.advance('20ms')
  }
  await mesh.advance('1100ms')
  expect((await mesh.node.task('a'))?.state).toBe('waiting')
  await mesh.node.send('a', 'end')
  expect((await mesh.until(mesh.node.result('a'))).result).toBe(1500)
  expect(entries).toBeLessThan(300)
})

test('a run at its storage limit can still receive stored messages', async () => {
  const lack = vi.spyOn(Steps.prototype, 'exceededLimit')
  const mesh = await meshOf({
    handlers: { work: (run: Run) => run.sleep('1h').then(() => run.waitFor('note')) },
  })
  await mesh.node.schedule({ id: 'a', name: 'work' })
  await mesh.advance('1m')
  await mesh.node.send('a', 'note', 'the last')
  lack.mockImplementation(count => (count > 0 ? 'all that it can' : undefined))
  const { result } = await mesh.until(mesh.node.result('a')).finally(() => lack.mockRestore())
  expect(result).toBe('the last')
})
