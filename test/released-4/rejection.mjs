/**
 * Starts new clients, empty nodes and database instances beside running nodes of version 0.4.0. Each must name the upgrade step, and no task
 * may be lost. upgrade.mjs covers a member that restarts with the new version.
 */

import { join } from 'node:path'
import {
  fits,
  freeAddress,
  group,
  load,
  loadReleased,
  runGroups,
  same,
  scratch,
  until,
} from '../released/shared/kit.mjs'
import { startPostgres } from '../released/shared/postgres.mjs'

const STEP = 'Upgrade every node to 0.5.0 first, or stop all nodes and upgrade them together'
const mesh = { secret: 'the secret of the rejection check' }
const common = { log: false, handlers: { echo: run => run.taskId } }

const released = await loadReleased(import.meta.dirname)
const current = await load()
const postgres = await startPostgres()

/** Stores tasks in many ranges, and returns their IDs. */
async function addTasks(node, prefix) {
  const ids = Array.from({ length: 30 }, (_, i) => `${prefix}-${i}`)
  await node.schedule(ids.map(id => ({ id, name: 'echo', every: '1d' })))
  return ids
}

async function expectTasksRun(node, ids) {
  const listed = await until(
    () => Array.fromAsync(node.tasks()).catch(() => undefined),
    'the tasks are listed',
  )
  same(listed.map(({ id }) => id).sort(), ids.toSorted(), 'the tasks')
  await Promise.all(ids.map(async id => fits(await node.result(await node.trigger(id)), { result: id }, id)))
}

async function expectRejection(starting) {
  const error = await starting.then(
    started => started.close(),
    error => error,
  )
  fits(error, { code: 'OTHER_VERSION' }, 'the error')
  same(error.message.includes(STEP), true, `whether "${error.message}" names the step`)
}

const reportsStep = node =>
  until(
    async () => (await node.status()).mesh.refusals.some(({ line }) => line.includes(STEP)),
    'the status names the step',
  )

group('a client and an empty node cannot use a released mesh', async () => {
  const first = { ...common, mesh, dataDir: join(scratch, 'first'), listen: await freeAddress() }
  const second = {
    ...first,
    dataDir: join(scratch, 'second'),
    listen: await freeAddress(),
    join: [first.listen],
  }
  const old = await released.createNode(first)
  const before = await addTasks(old, 'before')
  await expectRejection(current.createClient({ mesh, join: [first.listen] }))

  const logged = []
  const empty = await current.createNode({ ...second, log: line => logged.push(line) })
  await reportsStep(empty)
  await until(() => logged.some(line => line.includes(STEP)), 'the log names the step')
  fits((await empty.status()).mesh, { ready: false }, 'the mesh of the empty node')
  same((await old.status()).mesh.stores.length, 1, 'the number of members')
  const beside = await addTasks(old, 'beside')
  await Promise.all([old.close(), empty.close()])

  const nodes = await Promise.all([first, second].map(options => current.createNode(options)))
  // Either node of a pair answers alone, so the empty node's lists are complete only after it has copied the tasks.
  const isWhole = ({ mesh: { stores, ranges } }) =>
    stores.length === 2 &&
    stores.every(({ state }) => state === 'live') &&
    ranges.belowReplicas + ranges.unsure + ranges.copying === 0
  await until(
    async () => (await Promise.all(nodes.map(node => node.status()))).every(isWhole),
    'both nodes have all tasks',
  )
  await expectTasksRun(nodes[1], [...before, ...beside])
  await Promise.all(nodes.map(node => node.close()))
})

for (const [name, listen] of [
  ['mailboxes', 'database'],
  ['tcp', '127.0.0.1:0'],
])
  group(`an instance starts only after the released instances have stopped (${name})`, async () => {
    const options = { ...common, listen, store: postgres.create(name) }
    const [first, old] = [await released.createNode(options), await released.createNode(options)]
    const before = await addTasks(old, 'before')
    await first.close()
    await Promise.all(
      [current.createNode(options), current.createClient({ store: options.store })].map(expectRejection),
    )
    same((await old.status()).mesh.stores.length, 2, 'the number of members')
    const beside = await addTasks(old, 'beside')
    await old.close()

    const node = await current.createNode(options)
    await expectTasksRun(node, [...before, ...beside])
    await node.close()
  })

group('a scheduler rejects a released instance that starts later', async () => {
  const options = { ...common, listen: 'database', store: postgres.create('later') }
  const node = await current.createNode(options)
  const ids = await addTasks(node, 'before')
  const old = await released.createNode(options)
  await reportsStep(old)
  same((await node.status()).mesh.stores.length, 1, 'the number of members')
  await expectTasksRun(node, ids)
  await old.close()
  await node.close()
})

group('a standby replaces its scheduler while a released instance waits for admission', async () => {
  const options = { ...common, listen: 'database', store: postgres.create('handover') }
  const [scheduler, standby] = [await current.createNode(options), await current.createNode(options)]
  const ids = await addTasks(standby, 'before')
  const old = await released.createNode(options)
  await reportsStep(old)
  await scheduler.close()
  await expectTasksRun(standby, ids)
  await old.close()
  await standby.close()
})

// A node cannot tell this client from a client of 0.5.0, because both send the same messages.
group('a released client makes calls and runs handlers on a current node', async () => {
  const listen = await freeAddress()
  const node = await current.createNode({ log: false, mesh, listen, dataDir: join(scratch, 'gateway') })
  const client = await released.createClient({ handlers: common.handlers, mesh, join: [listen] })
  await expectTasksRun(client, await addTasks(client, 'client'))
  await client.close()
  await node.close()
})

await runGroups()
