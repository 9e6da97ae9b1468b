/** Tests that a restore reproduces the backed-up state and rejects incomplete files. */

import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { describe, expect, test, vi } from 'vitest'
import type { Handlers, Node } from '../../../src/api/types.ts'
import { controlsOf } from '../../../src/cli/backup/controls.ts'
import { SYSTEM_NODES } from '../../../src/cli/machine.ts'
import type { RemoteNode } from '../../../src/cli/remote.ts'
import { CarillonError } from '../../../src/errors.ts'
import { fileOf, realNode } from '../commands/real-node.ts'
import { carillon, FakeNode, NOW } from '../fake-node.ts'

vi.setConfig({ testTimeout: 60_000 })
const PATIENT = { timeout: 60_000 }
const LARGE = 'x'.repeat(400_000)

/** Starts a node whose handlers record their calls. */
async function noted() {
  const did: string[] = []
  const handlers: Handlers = {
    echo: run => {
      did.push(run.taskId)
      run.log(`echo of ${run.taskId}`)
      return run.payload
    },
    fail: async run => {
      did.push(run.taskId)
      await run.step('first', () => 1)
      throw new Error('no luck')
    },
    order: async run => {
      const large = await run.step('large', () => did.push('large') && LARGE)
      return [String(large).length, await run.waitFor('paid')]
    },
    link: run => {
      const left = run.payload as number
      run.schedule(left > 0 ? { name: 'link', payload: left - 1 } : { name: 'echo', after: '1h' })
    },
    parent: run => run.all([{ name: 'child' }]),
    child: run => run.waitFor('go'),
    hang: run => new Promise(resolve => run.signal.addEventListener('abort', resolve)),
  }
  return { did, ...(await realNode(handlers)) }
}

async function stateIs(node: Node<Handlers>, id: string, state: string): Promise<void> {
  await expect.poll(async () => (await node.task(id))?.state, PATIENT).toBe(state)
}

function tasksOf(node: Node<Handlers>) {
  return Array.fromAsync(node.tasks())
}

/** Runs a CLI command against the node, with remote calls patched by `change`. */
function through(node: Node<Handlers>, change: (remote: RemoteNode) => void, argv: string[]) {
  const env = { CARILLON_URL: node.http?.url ?? '', CARILLON_TOKEN: node.http?.token ?? '' }
  const connect: typeof SYSTEM_NODES.connect = async address => {
    const remote = await SYSTEM_NODES.connect(address)
    change(remote)
    return remote
  }
  return carillon(argv, { env, nodes: { ...SYSTEM_NODES, connect }, now: Date.now })
}

test('a restore reproduces tasks, calendars and run history without rerunning anything', async () => {
  const [here, there, file] = [await noted(), await noted(), fileOf('')]
  const { node } = here
  await node.calendars.set('closed', { dates: ['2040-12-24'] })
  await node.alerts.set('ops', { command: 'true', on: ['clock'] })
  await node.schedule([
    { id: 'later', name: 'echo', after: '1h', payload: 'ü\u2028\n' },
    { id: 'daily', name: 'echo', cron: '0 0 1 1 *', except: 'closed' },
    { id: 'held', name: 'echo', cron: '0 0 1 1 *' },
    { id: 'report', name: 'echo', when: { all: ['later'] } },
    { id: 'dead', name: 'fail', retry: false },
    { id: 'order', name: 'order' },
    { id: 'parent', name: 'parent' },
    { id: 'once', name: 'echo', every: '100ms', max: 1 },
  ])
  await node.pause('held')
  await node.result(await node.trigger('daily'))
  const paid = await node.schedule({ name: 'echo', key: 'paid', payload: 1 })
  await paid.result()
  const { instants } = await node.backfill('daily', { since: '400d' })
  for (const { id } of instants) await node.result(id)
  for (const [id, state] of [['dead', 'dead'], ['order', 'waiting'], ['parent', 'waiting'], ['once']])
    await stateIs(node, id as string, state as string)
  const [child] = await Array.fromAsync(node.tasks({ name: 'child' }))
  await stateIs(node, child?.id as string, 'waiting')

  const made = await here.cli('backup', file)
  expect(made).toMatchObject({ code: 0, err: '' })
  expect(made.out).toMatch(
    new RegExp(`contains ${10 + instants.length} tasks, 1 calendar and \\d+ past runs\n$`),
  )
  if (process.platform !== 'win32') expect(statSync(file).mode & 0o777).toBe(0o600)
  const restored = await there.cli('restore', file)
  expect(restored.err).toMatch(
    /^carillon: Backups do not include alerts, and these are missing here: ops\..*\n$/,
  )
  expect(restored.out).toContain('No tasks would run immediately')
  expect(restored.code).toBe(0)

  const same = async (ask: (node: Node<Handlers>) => Promise<unknown>): Promise<void> =>
    expect(await ask(there.node)).toEqual(await ask(node))
  await same(tasksOf)
  await same(each => each.calendars.list())
  await same(each => each.runs('daily'))
  await same(async each => (await each.runs('dead')).map(run => [run.node, run.worker]))
  await same(async each => (await Array.fromAsync(each.runs({}))).map(({ id, state }) => [id, state]))
  await same(each => each.runs({}).counts())
  await same(each => each.logs('daily'))
  await same(each => each.logs(paid.id))
  expect(await there.node.logs('daily')).toHaveLength(1)
  expect((await there.node.task('daily'))?.lastSuccess).toBeDefined()

  const again = await there.cli('restore', file)
  expect(again.out).toContain('restored 0 tasks')
  await same(each => each.runs({}).counts())
  expect(await there.node.schedule({ name: 'echo', key: 'paid', payload: 1 })).toMatchObject({
    status: 'exists',
  })
  expect(await there.node.schedule({ id: 'once', name: 'echo', every: '100ms', max: 1 })).toMatchObject({
    status: 'exists',
  })
  expect(
    (await there.node.backfill('daily', { since: '400d' })).instants.map(({ state }) => state),
  ).not.toContain('new')

  await there.node.send('order', 'paid', true)
  await there.node.send(child?.id as string, 'go', 7)
  expect((await there.node.result('order')).result).toEqual([LARGE.length, true])
  expect((await there.node.result('parent')).result).toEqual([7])
  expect(there.did).toEqual([])
})

test('a task lists its restored runs although its ID was cancelled or scheduled again', async () => {
  const [here, there, file] = [await noted(), await noted(), fileOf('')]
  const yearly = { id: 'yearly', name: 'echo', cron: '0 0 1 1 *' }
  await here.node.schedule(yearly)
  const { id } = await here.node.result(await here.node.trigger('yearly'))
  await here.cli('backup', file)
  await here.node.cancel('yearly')
  await there.node.schedule(yearly)
  for (const { node, cli } of [here, there]) {
    expect((await cli('restore', file)).code).toBe(0)
    expect(await node.runs('yearly')).toMatchObject([{ id, state: 'completed' }])
    expect(await node.runs('yearly', { limit: 1 })).toMatchObject([{ id }])
    await node.cancel('yearly')
    await node.schedule({ ...yearly, payload: 'new' })
    expect(await node.runs('yearly')).toEqual([])
  }
})

test('tasks that would run immediately are listed and require --yes', async () => {
  const [here, there, file] = [await noted(), await noted(), fileOf('')]
  await here.node.schedule({ id: 'busy', name: 'hang' })
  await stateIs(here.node, 'busy', 'running')
  await here.node.freeze({ for: '1h', wait: false })
  const past = Date.now() - 3_600_000
  await here.node.schedule([
    { id: 'due', name: 'echo', at: past },
    { id: 'too-late', name: 'echo', at: past, misfire: 'skip' },
    { id: 'held', name: 'echo', at: past },
    { id: 'later', name: 'echo', after: '1h' },
  ])
  await here.node.pause('held')
  await here.cli('backup', file)

  const dry = await there.cli('restore', file, '--dry-run', '--json')
  expect(dry.code).toBe(0)
  expect(JSON.parse(dry.out)).toMatchObject({
    atOnce: [
      { id: 'due', why: 'due', at: past },
      { id: 'busy', why: 'running' },
    ],
    restored: null,
  })
  const asked = await there.cli('restore', file)
  expect(asked.out).toMatch(
    /2 tasks would run immediately:\nID +NAME +REASON +SINCE\ndue +echo +is due +1h.* ago\nbusy +hang +was running/,
  )
  expect([asked.code, asked.err]).toEqual([1, expect.stringContaining('Nothing was restored')])
  expect(await tasksOf(there.node)).toEqual([])

  expect(await there.cli('restore', file, '--yes')).toMatchObject({ code: 0, err: '' })
  await there.node.result('due')
  await stateIs(there.node, 'busy', 'running')
  // A second restore brings back cancelled tasks but not completed tasks.
  await there.node.cancel('later')
  expect(await there.cli('restore', file)).toMatchObject({ code: 0, err: '' })
  await stateIs(there.node, 'later', 'scheduled')
  expect(there.did).toEqual(['due'])
})

test('nothing runs until the restore completes, and an existing freeze is preserved', async () => {
  const [here, there, frozen, file] = [await noted(), await noted(), await noted(), fileOf('')]
  await here.node.freeze({ for: '1h' })
  await here.node.schedule(Array.from({ length: 501 }, (_, i) => ({ id: `due-${i}`, name: 'echo' })))
  await here.cli('backup', file)
  const failSecond = (remote: RemoteNode): void => {
    const first = remote.scheduleTasks.bind(remote)
    remote.scheduleTasks = vi
      .fn()
      .mockImplementationOnce(first)
      .mockRejectedValue(new CarillonError('UNREACHABLE', 'cut'))
  }
  expect((await through(there.node, failSecond, ['restore', file, '--yes'])).code).toBe(3)
  expect([(await tasksOf(there.node)).length, there.did]).toEqual([500, []])
  expect((await there.cli('restore', file, '--yes')).out).toContain('restored 1 task ')
  await expect.poll(() => there.did.length, PATIENT).toBe(501)

  const freeze = await frozen.node.freeze({ for: '1m' })
  expect((await frozen.cli('restore', file, '--yes')).err).toContain('The mesh is frozen')
  expect((await frozen.node.frozen()).freeze).toEqual(freeze)
})

test('a task that completes after the snapshot is backed up without its follow-up and does not rerun on the source', async () => {
  const [{ node, cli }, there, file] = [await noted(), await noted(), fileOf('')]
  await node.freeze({ for: '1h' })
  const task = await node.schedule({ id: 'once', name: 'link', payload: 0 })
  const runsOnceRead = (remote: RemoteNode): void => {
    const open = remote.openBackup.bind(remote)
    remote.openBackup = async () => {
      const cut = await open()
      await node.thaw()
      await task.result()
      return cut
    }
  }
  expect((await through(node, runsOnceRead, ['backup', file])).out).toContain('contains 1 task,')
  expect((await cli('restore', file, '--yes')).out).toContain('restored 0 tasks')
  await there.cli('restore', file, '--yes')
  const idsOf = async (each: Node<Handlers>) => (await tasksOf(each)).map(({ id }) => id)
  await expect.poll(() => idsOf(there.node), PATIENT).toEqual(await idsOf(node))
})

test('a restore lists paused tasks that already exist unpaused on the target, and pauses recreated ones', async () => {
  const [here, there, file] = [await noted(), await noted(), fileOf('')]
  const tasks = ['held', 'also-here', 'going'].map(id => ({ id, name: 'echo', cron: '0 0 1 1 *' }))
  for (const { node } of [here, there]) {
    await node.schedule(tasks)
    await node.pause('also-here')
  }
  await here.node.pause('held')
  await here.cli('backup', file)
  expect((await there.cli('restore', file)).err).toContain('already exist here and are not paused: held.')

  const { node, cli } = await noted()
  await node.schedule(tasks)
  expect((await cli('restore', file)).err).toBe('')
  const states = await Promise.all(tasks.map(async ({ id }) => (await node.task(id))?.state))
  expect(states).toEqual(['paused', 'paused', 'scheduled'])
})

test.each(['at-least-once', 'exactly-once'] as const)(
  'a restore gives recreated %s tasks their skips and run counts, and keeps their new options',
  async guarantee => {
    const [here, there, file] = [await noted(), await noted(), fileOf('')]
    const yearly = { name: 'echo', cron: '0 0 1 1 *', guarantee }
    const tasks = [
      { ...yearly, id: 'skipped' },
      { ...yearly, id: 'counted', max: 3 },
      { ...yearly, id: 'finished', max: 1 },
    ]
    await here.node.schedule(
      tasks.map(task => ({ ...task, ...('max' in task && { first: 'now' as const }) })),
    )
    const { nextAt } = await here.node.skip('skipped')
    await expect.poll(() => here.node.task('finished'), PATIENT).toBeNull()
    await expect.poll(async () => (await here.node.task('counted'))?.open, PATIENT).toEqual([])
    await here.cli('backup', file)
    const deployed = tasks.map(task => ({ ...task, payload: 'new' }))
    await there.node.schedule(deployed)
    for (const _repeat of [1, 2]) {
      expect(await there.cli('restore', file)).toMatchObject({ code: 0, err: '' })
      expect(await Promise.all(tasks.map(({ id }) => there.node.task(id)))).toMatchObject([
        { nextAt, payload: 'new' },
        { occurrences: 1, payload: 'new' },
        null,
      ])
      await there.node.schedule(deployed)
    }
    expect(there.did).toEqual([])
  },
)

test('a restore reports the unfinished workflow of a recreated task, and restores it after a cancel', async () => {
  const [here, there, file] = [await noted(), await noted(), fileOf('')]
  const task = { id: 'yearly', name: 'order', cron: '0 0 1 1 *' }
  await here.node.schedule({ ...task, first: 'now' })
  await expect.poll(() => here.node.runs('yearly'), PATIENT).toMatchObject([{ state: 'waiting' }])
  await here.cli('backup', file)
  await there.node.schedule(task)
  const { code, out, err } = await there.cli('restore', file)
  expect([code, out + err]).toEqual([
    1,
    expect.stringContaining('Cancel the task, and then repeat the restore'),
  ])
  await there.node.cancel('yearly')
  for (const _repeat of [1, 2]) expect(await there.cli('restore', file)).toMatchObject({ code: 0, err: '' })
  await there.node.send('yearly', 'paid', 'yes')
  await expect
    .poll(() => there.node.runs('yearly'), PATIENT)
    .toContainEqual(expect.objectContaining({ result: [LARGE.length, 'yes'] }))
  expect(there.did).toEqual([])
})

test.each(['UNREACHABLE', 'CLOSED'] as const)(
  'a backup starts over after a read fails with %s',
  async code => {
    const [{ node }, file] = [await noted(), fileOf('')]
    await node.schedule({ name: 'echo', after: '1h' })
    const restarting = (remote: RemoteNode): void =>
      void vi.spyOn(remote, 'readBackup').mockRejectedValueOnce(new CarillonError(code, 'stopped'))
    expect(await through(node, restarting, ['backup', file])).toMatchObject({
      code: 0,
      out: expect.stringContaining('1 task'),
    })
  },
)

describe('an incomplete backup', () => {
  test('does not replace the previous backup', async () => {
    const [{ node }, file] = [await noted(), fileOf('earlier')]
    const failing = (remote: RemoteNode): void => {
      remote.copyHistory = () => Promise.reject(new CarillonError('UNREACHABLE', 'cut'))
    }
    expect((await through(node, failing, ['backup', file])).code).toBe(3)
    expect([readFileSync(file, 'utf8'), readdirSync(dirname(file)).length]).toEqual(['earlier', 1])
  })

  test('is rejected before contacting a node, wherever it is truncated or modified', async () => {
    const { node, cli } = await noted()
    await node.schedule({ id: 'later', name: 'echo', after: '1h' })
    const { out: whole } = await cli('backup', '-')
    const restore = (stdin: string) =>
      carillon(['restore', '-', '--yes'], { stdin, node: new FakeNode(), now: () => NOW })
    const places = [...Array(whole.length).keys()].filter(
      i => i % 13 === 0 || whole.slice(i - 1, i + 1).includes('\n'),
    )
    const texts = places.flatMap(i => [whole.slice(0, i), `${whole.slice(0, i)}~${whole.slice(i + 1)}`])
    for (const text of [...texts, whole + whole, whole.replace(/\n.*/, '')]) {
      const { code, err, addresses } = await restore(text)
      expect([code === 0, addresses], text).toEqual([false, []])
      expect(err, text).toMatch(/is damaged|checksum|not a Carillon backup/)
    }
    expect((await restore(whole.replace('"format":1', '"format":3'))).err).toContain('has format 3')
    expect((await restore(whole.replaceAll('\n', '\r\n'))).err).toContain('line endings were converted')
    expect((await restore(`${whole}\n`)).err).toContain('an empty line was appended')
    const file = fileOf(whole)
    expect((await cli('restore', file)).code).toBe(0)
    writeFileSync(file, (await cli('export')).out)
    expect((await cli('restore', file)).err).toContain('To load an export, use `carillon schedule --file`')
  })
})

test('a directory or nonexistent path is rejected', async () => {
  const [{ cli }, folder] = [await noted(), dirname(fileOf(''))]
  expect(await cli('backup', folder)).toMatchObject({
    code: 2,
    err: expect.stringContaining('not a regular file'),
  })
  expect(await cli('backup', `${folder}/no/file`)).toMatchObject({
    code: 1,
    err: expect.stringContaining('ENOENT'),
  })
  expect(await cli('restore', `${folder}/none`)).toMatchObject({
    code: 2,
    err: expect.stringContaining('Cannot find'),
  })
})

test('a restore preserves finished and incomplete periods, and a run that waits for its calendar', async () => {
  const [here, there, file] = [await noted(), await noted(), fileOf('')]
  const complete = async (node: Node<Handlers>, id: string, ...days: number[]): Promise<void> => {
    for (const day of days)
      await (await node.schedule({ id, name: 'echo', at: Date.UTC(2020, 0, day, 5) })).result()
  }
  await here.cli('schedule', 'echo', '--id', 'report', '--when', 'a,b', '--per', 'day')
  const year = new Date().getUTCFullYear() + 2
  await here.node.calendars.set('later', { dates: [`${year}-01-01`] })
  await here.cli('schedule', 'echo', '--id', 'sms', '--only', 'later')
  await complete(here.node, 'a', 1, 2, 3)
  await complete(here.node, 'b', 1)
  await expect.poll(async () => (await here.node.runs('report'))[0]?.state, PATIENT).toBe('completed')
  await here.cli('backup', file)
  expect(await there.cli('restore', file, '--yes')).toMatchObject({ code: 0 })
  await complete(there.node, 'a', 1)
  await complete(there.node, 'b', 1, 2)
  await expect
    .poll(() => there.node.task('report'), PATIENT)
    .toMatchObject({ lastAt: Date.UTC(2020, 0, 2), occurrences: 2 })
  expect(await there.node.task('sms')).toMatchObject({ nextAt: Date.UTC(year, 0, 1) })
})

test('a restore keeps queue pauses and limit changes, even before their handlers are declared', async () => {
  const ran: string[] = []
  const payout = () => void ran.push('payout')
  const [from, to] = [await realNode({}), await realNode({ payout })]
  const declare = (node: Node<Handlers>): void => {
    node.handle('mail', () => undefined, { limit: { rate: '100/s' } })
    node.handle('sync', () => undefined)
  }
  declare(from.node)
  await from.node.pauseQueue('payout')
  await from.node.pauseQueue('mail', { tenant: 'acme', for: '1h' })
  await from.node.setLimit('mail', { rate: '5/m', concurrency: 2 })
  await from.node.setLimit('sync', { concurrency: 3, tenant: 'acme' })
  await from.node.schedule({ id: 'a', name: 'payout' })
  const path = fileOf('')
  await from.cli('backup', path)

  expect(await to.cli('restore', path)).toMatchObject({ code: 0, err: '' })
  for (const change of [{ rate: '5/m' }, { concurrency: 2 }])
    await expect(to.node.setLimit('mial', change)).rejects.toMatchObject({ code: 'INVALID' })
  const again = JSON.parse((await to.cli('backup', fileOf(''), '--json')).out)
  expect(again.controls.changes).toContainEqual({ name: 'mail', rate: '5/m', until: null })
  declare(to.node)
  const { changes } = controlsOf(await from.node.status())
  expect(changes).toHaveLength(5)
  await expect
    .poll(async () => controlsOf(await to.node.status()).changes)
    .toEqual(changes.map(each => ({ ...each, until: each.until && expect.closeTo(each.until, -5) })))
  expect([ran, (await to.node.task('a'))?.state]).toEqual([[], 'scheduled'])

  await from.node.resumeQueue('payout')
  await from.cli('restore', path)
  expect((await from.node.status()).pausedQueues).toMatchObject([{ name: 'mail' }])
})
