/** Tests that a mesh sends a shell command only to the workers that allow it. */

import { expect, test } from 'vitest'
import { addToAllowlist, withAnnouncedCommands } from '../../../src/api/handlers/announced-commands.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import type { AllowedCommand } from '../../../src/model/task/allowed-commands.ts'
import { MeshFixture } from './fixture.ts'

/** Each node runs one command at a time. */
async function hosts(allowlists: AllowedCommand[][], options = {}, engine = {}, partitions = undefined) {
  const mesh = new MeshFixture(3, { routed: true, partitions, engine })
  await mesh.found()
  const ran: string[] = []
  for (const [i, allowed] of allowlists.entries()) {
    const node = mesh.nodes[i]
    const handler = async ({ payload: { command } }) => {
      ran.push(`${command} on ${i}`)
      await node.sleep(command.includes('slow') ? 10_000 : 1)
    }
    node.api.handle('command', withAnnouncedCommands(handler, allowed), { concurrency: 1, ...options })
  }
  await mesh.clock.advanceBy(1000)
  const { api } = mesh.nodes[0]
  const schedule = (count: number, task: object) => mesh.done(api.schedule(Array(count).fill(task)), 20_000)
  return { mesh, api, ran, schedule }
}

test.each([
  ['at-least-once', {}],
  ['exactly-once', {}],
  ['at-most-once', { limit: { concurrency: 1 } }],
])('%s commands run where they are allowed, and pass forbidden commands (%j)', async (guarantee, options) => {
  const { mesh, ran, schedule } = await hosts([['web'], ['db *'], []], options)
  for (const command of ['web2', 'web', 'db dump']) await schedule(12, { command, guarantee })
  await mesh.clock.advanceBy(20_000)
  expect(ran.sort()).toEqual([...Array(12).fill('db dump on 1'), ...Array(12).fill('web on 0')])
  expect(mesh.failures).toEqual([])
})

test("a crontab's task goes to the host that has its variables, and every node knows who has its line", async () => {
  const job = (host: string) => ({
    crontab: 'crontab',
    payload: { command: 'backup', env: { TARGET: host } },
    owner: { task: `line-of-${host}`, host },
  })
  const { mesh, api, ran, schedule } = await hosts([[job('web')], [job('db:1')], []])
  await schedule(4, { name: 'command', payload: job('db:1').payload })
  await mesh.clock.advanceBy(5000)
  expect(ran).toEqual(Array(4).fill('backup on 1'))
  expect(await mesh.done(api.crontabHosts(['line-of-db:1', 'deleted']))).toMatchObject({
    isComplete: true,
    crontabHosts: [['line-of-db:1', 'db:1']],
  })
})

test('a task goes to the host whose entry names its variables', async () => {
  const { mesh, ran, schedule } = await hosts([['backup'], ['TARGET=* backup'], ['OTHER=* backup']])
  await schedule(6, { name: 'command', payload: { command: 'backup', env: { TARGET: 'db' } } })
  await mesh.clock.advanceBy(10_000)
  expect(ran).toEqual(Array(6).fill('backup on 1'))
})

test('commands that wait for a busy host do not delay other hosts', async () => {
  const { mesh, ran, schedule } = await hosts([['slow'], ['fast']])
  await schedule(6, { command: 'slow' })
  await schedule(12, { command: 'fast' })
  await mesh.clock.advanceBy(5000)
  expect(ran.filter(each => each === 'fast on 1')).toHaveLength(12)
  await mesh.clock.advanceBy(60_000)
  expect(ran.filter(each => each === 'slow on 0')).toHaveLength(6)
})

test('a forbidden schedule waits with one run, which starts when a host allows the command', async () => {
  const allowed = ['db']
  const { mesh, api, ran, schedule } = await hosts([['web'], allowed])
  await schedule(1, { id: 'new', command: 'new', every: '10s', overlap: 'allow' })
  await mesh.clock.advanceBy(45_000)
  expect((await mesh.done(api.explain('new'))).reasons[0].text).toContain('No connected process allows')
  expect((await mesh.done(mesh.ownerOf('new').api.status())).withoutWorker).toEqual([
    { name: 'command', waiting: 1 },
  ])
  addToAllowlist(allowed, ['new'])
  await mesh.clock.advanceBy(500)
  expect(ran).toEqual(['new on 1'])
})

test('a waiting command can be corrected or cancelled', async () => {
  const { mesh, api, ran, schedule } = await hosts([['web']])
  const at = mesh.clock.now()
  for (const id of ['corrected', 'cancelled']) await schedule(1, { id, at, command: 'wbe' })
  await mesh.clock.advanceBy(1000)
  await schedule(1, { id: 'corrected', at, command: 'web' })
  await mesh.done(api.cancel('cancelled'))
  await mesh.clock.advanceBy(1000)
  expect(ran).toEqual(['web on 0'])
  expect((await mesh.done(api.status())).runs.queued).toBe(0)
})

test('a worker without an allowlist gets the commands that the other worker of its node forbids', async () => {
  const { mesh, ran, schedule } = await hosts([['web'], ['db']])
  await schedule(12, { command: 'other' })
  await mesh.clock.advanceBy(1000)
  mesh.nodes[1].addWorker('any', { command: () => void ran.push('any') })
  await mesh.clock.advanceBy(2000)
  expect(ran).toEqual(Array(12).fill('any'))
})

test.each(['at-least-once', 'exactly-once', 'at-most-once'])(
  'forbidden %s commands fail beyond the cap, and do not block allowed commands',
  async guarantee => {
    const allowed = ['db']
    const engine = { dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 20 }, backlogMax: 8 }
    const { mesh, api, ran, schedule } = await hosts(
      [['web'], allowed],
      { limit: { concurrency: 2 } },
      engine,
    )
    await mesh.clock.advanceBy(300_000)
    await schedule(90, { command: 'other', guarantee })
    await schedule(12, { command: 'web', guarantee })
    await mesh.clock.advanceBy(20_000)
    expect(ran).toEqual(Array(12).fill('web on 0'))
    const dead = await mesh.done(Array.fromAsync(api.tasks({ state: 'dead' })))
    expect(dead).toHaveLength(84)
    const [run] = await mesh.done(api.runs(dead[0].id))
    expect(run).toMatchObject({
      attempt: 1,
      error: { message: expect.stringContaining('No connected process allows') },
    })
    addToAllowlist(allowed, ['other'])
    await mesh.clock.advanceBy(5000)
    expect(ran.slice(12)).toEqual(Array(6).fill('other on 1'))
    expect(mesh.failures).toEqual([])
  },
)

test.each([
  [5000, 'completed'],
  [120_000, 'missed'],
])('a command with misfire skip that is allowed after %d ms is %s', async (ms, state) => {
  const allowed = ['db']
  const { mesh, api, schedule } = await hosts([['web'], allowed])
  await schedule(1, { id: 'new', command: 'new', misfire: 'skip' })
  await mesh.clock.advanceBy(ms)
  addToAllowlist(allowed, ['new'])
  expect(await mesh.done(api.result('new'))).toMatchObject({ state })
})

test('commands for busy hosts stay in the backlog beyond the cap, and all of them run', async () => {
  const engine = { dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 }
  const { mesh, ran, schedule } = await hosts([['slow a'], ['slow b'], ['idle']], {}, engine)
  for (const command of ['slow a', 'slow b']) await schedule(45, { command })
  await mesh.clock.advanceBy(5000)
  for (const { engine } of mesh.nodes)
    expect(engine.execution.dispatcher.queues.ownRuns('command').flat().length).toBeLessThan(20)
  await mesh.clock.advanceBy(950_000)
  expect(ran.sort()).toEqual([...Array(45).fill('slow a on 0'), ...Array(45).fill('slow b on 1')])
})

test('a backlog beyond the cap survives a short absence of its only host', async () => {
  const engine = { dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 }
  const { mesh, ran, schedule } = await hosts([['web'], ['db']], {}, engine)
  await mesh.clock.advanceBy(300_000)
  const db = mesh.nodes[1]
  await db.stop()
  await schedule(60, { command: 'db' })
  await mesh.clock.advanceBy(30_000)
  await mesh.restart(db)
  db.api.handle(
    'command',
    withAnnouncedCommands(() => void ran.push('db'), ['db']),
  )
  await mesh.clock.advanceBy(30_000)
  expect(ran).toHaveLength(60)
})

test('misfire skip ignores the wait for a busy host after a command has been allowed', async () => {
  const allowed = ['db']
  const { mesh, ran, schedule } = await hosts([['web'], allowed])
  await schedule(12, { command: 'slow', misfire: 'skip' })
  await mesh.clock.advanceBy(1000)
  addToAllowlist(allowed, ['slow'])
  await mesh.clock.advanceBy(130_000)
  expect(ran).toHaveLength(12)
})

test.each([40_000, 400_000])(
  'a host does not repeat its commands when a partition of %d ms heals',
  async ms => {
    const names = ['web', 'db', 'mail']
    const { mesh, ran, schedule } = await hosts(
      names.map(name => [name]),
      {},
      {},
      'available',
    )
    for (const command of names) await schedule(12, { command, after: '25s' })
    mesh.isolate(mesh.nodes[2])
    await mesh.clock.advanceBy(ms)
    expect(ran.splice(0)).toHaveLength(36)
    mesh.switch.heal()
    await mesh.clock.advanceBy(15_000)
    expect(ran).toEqual([])
    for (const command of names) await schedule(12, { command })
    await mesh.clock.advanceBy(2000)
    expect(ran).toHaveLength(36)
  },
)

test('a host without an allowlist does not repeat its commands when a partition heals', async () => {
  const { mesh, ran, schedule } = await hosts([], {}, {}, 'available')
  mesh.nodes[2].api.handle('command', () => void ran.push('any'))
  await schedule(24, { command: 'any', after: '25s' })
  mesh.isolate(mesh.nodes[2])
  await mesh.clock.advanceBy(40_000)
  await schedule(6, { command: 'unknown to the host' })
  expect(ran.splice(0)).toHaveLength(24)
  mesh.switch.heal()
  await mesh.clock.advanceBy(15_000)
  expect(ran).toHaveLength(6)
})
