/**
 * Writes the stored data, with the version whose package is named:
 *
 *     node make.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR [one | mesh | postgres | redis]
 *
 * Each archive has what was stored twice, `closed` by an orderly end and `killed` by SIGKILL, and beside each, in expected.json, what its node
 * answered just before. To make them anew is to forget what an older version wrote: add new archives instead.
 */

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { cp, mkdir, readFile, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { load, scratch } from '../../shared/early-kit.mjs'
import { startPostgres, startRedis } from '../servers.mjs'
import { ALERTS, endedTasks, farTasks, handlersOf, KEYS, openTasks, SECRET } from './contents.mjs'

const { KIND, END, FOLDER, STORE } = process.env
const [packageRoot, , only] = process.argv.slice(2)
const { createNode } = await load()
const sleep = ms => new Promise(wake => setTimeout(wake, ms))
/** The journal's segments are closed when nothing comes for 5 s, and moved to the index a second later. */
const IDLE_MS = 8000
const PORTS = { one: 25_951, mesh: 25_956, postgres: 25_957, redis: 25_958 }
const http = { listen: `127.0.0.1:${PORTS[KIND]}`, token: 'a-token-of-my-own' }
const ADDRESSES = [25_952, 25_953, 25_954].map(port => `127.0.0.1:${port}`)
const handlers = handlersOf()
/** For the second run: nodes tell a key only once. */
const KEYS_FILE = join(FOLDER ?? '', '../closed/keys.json')

async function makeAll() {
  const kinds = only === undefined ? ['one', 'mesh', 'postgres', 'redis'] : [only]
  for (const kind of kinds) {
    const work = join(scratch, kind)
    const server = await { postgres: startPostgres, redis: startRedis }[kind]?.()
    const store = server?.database?.() ?? server?.url
    for (const end of ['closed', 'killed']) {
      const folder = join(work, end)
      await mkdir(folder, { recursive: true })
      if (end === 'killed' && server === undefined)
        await cp(join(work, 'closed'), folder, { recursive: true })
      await run({ KIND: kind, END: end, FOLDER: folder, STORE: store ?? '' })
      if (kind === 'postgres') {
        const flags = ['--no-owner', '--no-privileges', '--no-sync']
        await writeFile(join(folder, 'dump.sql'), server.run('pg_dump', [...flags, store]))
      }
      if (kind === 'redis') {
        server.cli('save')
        await cp(join(server.folder, 'dump.rdb'), join(folder, 'dump.rdb'))
      }
    }
    await pack(work, join(import.meta.dirname, `${kind}.tgz`))
  }
}

/** In a process of its own, which may be killed, on a host called `example`. No stack is kept: it would name files of this machine. */
async function run(env) {
  const node = [process.execPath, '--stack-trace-limit=0', import.meta.filename, packageRoot, scratch]
  const child = spawn('unshare', ['--uts', 'sh', '-c', 'hostname example && exec "$0" "$@"', ...node], {
    env: { ...process.env, ...env },
    stdio: ['ignore', 'inherit', 'inherit'],
  })
  const [code, signal] = await once(child, 'exit')
  if ((signal ?? code) !== (env.END === 'killed' ? 'SIGKILL' : 0))
    throw new Error(`${env.KIND} ${env.END} ended with ${signal ?? code}`)
  console.log(`${env.KIND} ${env.END} is written`)
}

async function pack(folder, archive) {
  const same = ['--sort=name', '--owner=0', '--group=0', '--numeric-owner', '--mtime=2000-01-01']
  await rm(archive, { force: true })
  const script = 'tar "$@" -cf - closed killed | gzip -9n > "$0"'
  execFileSync('sh', ['-c', script, archive, ...same, '--exclude=keys.json', '-C', folder], {
    stdio: 'inherit',
  })
}

// ------------------------------------------------------------------------------------- the process of what is stored

/** On a busy machine an acknowledgement may come too late; the same call again tells. */
async function again(call) {
  for (;;) {
    try {
      return await call()
    } catch (error) {
      if (!['NOT_DURABLE', 'NOT_OWNER', 'STORE_UNREACHABLE'].includes(error.code)) throw error
    }
  }
}

const clean = tasks =>
  tasks.map(task => Object.fromEntries(Object.entries(task).filter(([, value]) => value !== undefined)))

const call = (path, body) =>
  fetch(`http://${http.listen}/v1/${path}`, {
    method: 'POST',
    headers: { authorization: `Bearer ${http.token}`, 'content-type': 'application/json' },
    body: JSON.stringify(body),
  }).then(answer => answer.json())

async function fill(node) {
  for (const tasks of [farTasks(), openTasks()]) await again(() => node.schedule(clean(tasks)))
  await again(() => node.pause('held'))
  await again(() => node.pause('far:4'))
  await again(() => node.cancel('far:5'))
  const ended = await again(() => node.schedule(clean(endedTasks())))
  await Promise.allSettled(ended.map(task => task.result()))
  await again(() => node.send('order', 'note', 'kept'))
  await again(() => node.send('order:early', 'note', { came: 'early' }))
  for (let i = 0; i < 3; i++) {
    const id = await again(() => node.trigger('daily'))
    while (!(await node.runs('daily')).some(run => run.id === id && run.endedAt !== null)) await sleep(20)
  }
  for (const [name, alert] of Object.entries(ALERTS)) await again(() => node.alerts.set(name, alert))
  const keys = {}
  for (const key of KEYS) keys[key.name] = (await call('keys', key)).key
  await fetch(`http://${http.listen}/v1/keys/gone`, {
    method: 'DELETE',
    headers: { authorization: `Bearer ${http.token}` },
  })
  await writeFile(KEYS_FILE, JSON.stringify(keys))
}

const isSettled = run => ['waiting', 'queued', 'retrying'].includes(run.state)
/** Nothing changes any more: each open run waits. */
async function settled(node, ids) {
  for (const id of ids)
    while (!(await node.runs(id).catch(() => [])).every(run => run.endedAt || isSettled(run))) await sleep(50)
}

/** All that the node tells of what it keeps. */
async function note(node, more = {}) {
  await settled(node, ['order', 'order:strict', 'trip', 'parent', 'retry:far'])
  await sleep(2000)
  const tasks = await Array.fromAsync(node.tasks())
  const dead = await Array.fromAsync(node.tasks({ state: 'dead' }))
  const runs = {}
  for (const id of [
    'order',
    'order:strict',
    'order:early',
    'trip',
    'parent',
    'retry:far',
    'daily',
    'done:1',
    'done:strict',
    'dead:steps',
    'dead:tries',
  ])
    runs[id] = await node.runs(id).catch(error => error.code)
  const history = (await node.runs({ limit: 500 }).page()).runs
  const counts = await node.runs({ name: 'echo' }).counts()
  const explained = {}
  for (const id of ['done:1', 'dead:tries', 'order']) explained[id] = await node.explain(id)
  const keyed = (await again(() => node.schedule({ name: 'echo', key: 'done' }))).id
  const { store, boot, now } = await node.status()
  const keys = JSON.parse(await readFile(KEYS_FILE, 'utf8'))
  const noted = { now, store, boot, keys, keyed, ...more, tasks, dead, runs, history, counts, explained }
  await writeFile(join(FOLDER, 'expected.json'), `${JSON.stringify(noted)}\n`)
}

async function cut(node) {
  for (const guarantee of ['at-least-once', 'at-most-once', 'exactly-once'])
    await again(() =>
      node.schedule({
        id: `cut:${guarantee}`,
        name: 'hangs',
        guarantee,
        ...(guarantee === 'at-most-once' ? { retry: false } : {}),
      }),
    )
  await again(() => node.schedule({ id: 'cut:steps', name: 'cut' }))
  await sleep(1500)
}

async function one() {
  const place = KIND === 'one' ? { dataDir: join(FOLDER, 'data') } : { store: STORE }
  const node = await createNode({
    ...place,
    handlers,
    http,
    log: false,
    keep: { age: '9000 days', failures: '9000 days' },
  })
  if (END === 'closed') {
    await fill(node)
    await sleep(IDLE_MS)
    await again(() =>
      node.schedule(
        clean(
          farTasks()
            .slice(0, 3)
            .map((task, i) => ({ ...task, id: `young:${i}` })),
        ),
      ),
    )
  } else await cut(node)
  await note(node)
  if (END === 'closed') await node.close({ graceMs: 0 })
  else process.kill(process.pid, 'SIGKILL')
}

async function mesh() {
  const nodes = await Promise.all(
    ADDRESSES.map((listen, i) =>
      createNode({
        ...{ dataDir: join(FOLDER, `${i + 1}`), listen, network: 'local', handlers, log: false },
        ...{ join: ADDRESSES.filter(each => each !== listen), mesh: { secret: SECRET, expect: 3 } },
        ...(i === 0 ? { http } : {}),
      }),
    ),
  )
  const isWhole = ({ mesh: { stores, ranges } }) =>
    stores.length === 3 && ranges.belowReplicas + ranges.copying + ranges.unsure === 0
  const whole = async () => {
    while (!(await Promise.all(nodes.map(node => node.status()))).every(isWhole)) await sleep(100)
  }
  await whole()
  if (END === 'closed') {
    await fill(nodes[0])
    await sleep(IDLE_MS)
  } else await cut(nodes[1])
  await whole()
  const { mesh: seen } = await nodes[0].status()
  const stores = seen.stores.map(({ store, node }) => ({ store, node }))
  await note(nodes[0], { mesh: seen.id, stores, addresses: ADDRESSES })
  if (END === 'closed') await Promise.all(nodes.map(node => node.close({ graceMs: 0 })))
  else process.kill(process.pid, 'SIGKILL')
}

if (KIND === undefined) {
  await makeAll()
  process.exit(0)
}
await (KIND === 'mesh' ? mesh : one)()
