/** Tests handlers in worker threads and child processes, in real time. */

import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from 'vitest'
import { processStart } from '../../../src/adapters/system/process-identity.ts'
import { createNode, type Handler, handlerAt, type Node, type TaskOptions } from '../../../src/index.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import type { Order, Place } from '../../support/obedient.ts'

const FILE = new URL('../../support/obedient.ts', import.meta.url)
const BROKEN = {
  'no-default.mjs': 'export const resize = () => 1',
  'throws.mjs': "throw new Error('no settings')",
  'syntax.mjs': 'export default function (run) {',
}

let node: Node
let broken: string

beforeAll(async () => {
  broken = await mkdtemp(join(tmpdir(), 'carillon-broken-'))
  for (const [name, text] of Object.entries(BROKEN)) await writeFile(join(broken, name), text)
})

afterEach(() => node.close({ graceMs: 0 }))

afterAll(() => rm(broken, { recursive: true }))

/** Schedules a task with this payload and returns its finished run. */
async function ran(order: Order, options: Partial<TaskOptions> = {}): Promise<RunView> {
  const task = await node.schedule({ name: 'obedient', payload: order, ...options })
  await task.result().catch(() => undefined)
  return (await node.runs(task.id))[0] as RunView
}

describe.each(['thread', 'process'] as const)('a handler in a %s', run => {
  beforeEach(async () => {
    node = await createNode({ store: 'memory', log: false })
    await node.handle('obedient', FILE, { run, concurrency: 2, grace: 300, memoryMb: 128 })
  })

  test('supports results, logs, follow-ups, steps and errors like an inline handler', async () => {
    const answered = await ran({ do: 'answer', value: 'yes' })
    const { value, attempt, key, place } = answered.result as Record<string, unknown> & { place: Place }
    expect([value, attempt, key]).toEqual(['yes', 1, answered.id])
    expect(place.isMainThread).toBe(run !== 'thread')
    expect(place.pid === process.pid).toBe(run === 'thread')
    expect((await node.logs(answered.task)).map(({ line }) => line)).toEqual(['answers yes'])

    const followed = await ran({ do: 'follow-up', value: 'next' })
    await eventually(
      async () => (await node.runs(`${followed.id}/1`))[0]?.state === 'completed',
      'a follow-up',
    )
    expect((await ran({ do: 'steps' })).result).toBe(3)
    const failed = await ran({ do: 'throw', value: 'why' }, { retry: false })
    expect([failed.state, failed.error?.name, failed.error?.message]).toEqual(['failed', 'RangeError', 'why'])
    expect(failed.error?.stack).toContain('obedient.ts')
  })

  test('is aborted on timeout, and terminated only if it ignores the signal', async () => {
    // On a busy machine, the cooperative handler needs a longer grace period.
    await node.close({ graceMs: 0 })
    node = await createNode({ store: 'memory', log: false })
    await node.handle('obedient', FILE, { run, concurrency: 2, grace: 2000 })
    const late: unknown[] = []
    node.on('late-end', ({ ended }) => void late.push(ended))
    for (const what of ['heed', 'spin', 'ignore'] as const) {
      const { state, error } = await ran({ do: what }, { timeout: 50, retry: false })
      expect([what, state, error?.code]).toEqual([what, 'failed', 'TIMEOUT'])
    }
    // Both workers were stuck in handlers, so they have been replaced.
    expect(late).toEqual(['completed'])
    expect((await ran({ do: 'answer', value: 1 })).state).toBe('completed')
  })

  test.each([
    ['exit', 'exit code 3'],
    ['throw-later', run === 'thread' ? 'nobody caught this' : 'exit code 1'],
    ['fill', 'memory'],
  ] as const)('that kills its worker (%s) fails as poison without failing other runs', async (what, why) => {
    const beside = node.schedule({ name: 'obedient', payload: { do: 'answer', ms: 100 } })
    const deadly = await ran({ do: what })
    expect([deadly.state, deadly.error?.code]).toEqual(['failed', 'ATTEMPT_LOST'])
    expect(deadly.attempt).toBe(3)
    expect(deadly.error?.message).toContain(why)
    const lines = (await node.logs(deadly.task)).map(({ line }) => line)
    expect(lines).toEqual(Array(deadly.attempt).fill(what))
    expect(await (await beside).result()).toMatchObject({ attempt: 1 })
  })

  test('that leaks memory gets a new worker before any attempt fails', async () => {
    await node.handle('obedient', FILE, { run, concurrency: 2, memoryMb: 192 })
    const leak = { name: 'obedient', payload: { do: 'leak' } }
    const tasks = await node.schedule(Array.from({ length: 72 }, () => leak))
    const places = (await Promise.all(tasks.map(task => task.result()))) as Place[]
    const attempts = await Promise.all(tasks.map(async ({ id }) => (await node.runs(id))[0]?.attempt))
    expect(attempts).toEqual(Array(72).fill(1))
    expect(new Set(places.map(({ pid, thread }) => `${pid} ${thread}`)).size).toBeGreaterThan(2)
  })

  const onlyInProcesses = run === 'process' ? test : undefined
  onlyInProcesses?.('takes with it all that it started', async () => {
    const left = await ran({ do: 'leave-a-child' })
    const isAlive = (pid: number): boolean => processStart(pid) !== undefined
    expect(isAlive(left.result as number)).toBe(true)
    const held = await ran({ do: 'leave-a-child', ms: 1 }, { timeout: 100, retry: false })
    const [line] = await node.logs(held.task)
    await eventually(() => !isAlive(Number(line?.line)), 'its child has ended')
    await node.close({ graceMs: 0 })
    await eventually(() => !isAlive(left.result as number), 'what it left has ended')
  })

  test('can be replaced by an inline function and restored', async () => {
    node.handle('obedient', () => 'here')
    await eventually(async () => (await ran({ do: 'answer' })).result === 'here', 'it runs here')
    await node.handle('obedient', FILE, { run })
    expect((await ran({ do: 'answer', value: 'there' })).result).toMatchObject({ value: 'there' })
  })

  test('is rejected immediately with the reason if it cannot be loaded', async () => {
    const why = {
      'gone.mjs': /File .*gone\.mjs does not exist/,
      'no-default.mjs': /no-default\.mjs has no function as its default export/,
      'throws.mjs': /throws\.mjs:\d+:\d+ threw an error while loading: Error: no settings/,
      'syntax.mjs': /syntax\.mjs.*SyntaxError/,
    }
    const place = (file: string): URL => pathToFileURL(join(broken, file))
    await Promise.all(
      Object.entries(why).map(([file, text]) =>
        expect(node.handle(file, place(file), { run })).rejects.toThrow(text),
      ),
    )
    const handlers = { wrong: handlerAt(place('throws.mjs'), { run }) }
    await expect(createNode({ store: 'memory', log: false, handlers })).rejects.toMatchObject({
      code: 'INVALID',
      field: 'handler',
    })
  })
})

test('handlerAt runs a file inline by default, and rejects invalid locations and options', async () => {
  const obedient = handlerAt<typeof import('../../support/obedient.ts')>(FILE)
  node = (await createNode({ store: 'memory', log: false, handlers: { obedient } })) as unknown as Node
  expect((await ran({ do: 'answer' })).result).toMatchObject({
    place: { pid: process.pid, isMainThread: true },
  })
  const refused = (at: unknown, options?: object): void =>
    expect(() => handlerAt(at as URL, options as never)).toThrow(expect.objectContaining({ code: 'INVALID' }))
  refused(fileURLToPath(FILE))
  refused(FILE, { run: 'elsewhere' })
  refused(FILE, { grace: 100 })
  refused(FILE, { run: 'thread', memoryMb: 1 })
  refused(FILE, { run: 'thread', deadline: 100 })
  refused(FILE, { run: 'thread', timeout: 'soon' })
  expect(() => node.handle('x', 'file.ts' as unknown as Handler)).toThrow(/handler is "file.ts"/)
})
