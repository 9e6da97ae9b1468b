/**
 * An upgrade: three nodes of a released package are replaced by nodes of the given package, on the same data directories. No
 * acknowledged task may be lost.
 *
 *     node upgrade.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * By default it starts from version 0.1.0, which is too old for a rolling upgrade. It checks the rejection, then stops all nodes and
 * upgrades them together. The `upgrade.mjs` of a later release sets UPGRADE_FROM to its archive, which adds exactly-once and
 * at-most-once tasks to the workload. With UPGRADE_ROLLING, the nodes are replaced one at a time.
 *
 * What counts is what users were told and what handlers wrote down. Each node is a process of its own (this file again, with UPGRADE_NODE set).
 */

import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { appendFileSync, readFileSync, statSync } from 'node:fs'
import { mkdir, symlink } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import {
  fails,
  fits,
  freeAddress,
  group,
  judge,
  nextStage,
  ok,
  root,
  same,
  scratch,
  sleep,
  until,
} from './kit.mjs'

const SECRET = 'what only these nodes know'
const { UPGRADE_FROM, UPGRADE_ROLLING } = process.env
const STRICT_GUARANTEES = UPGRADE_FROM === undefined ? [] : ['exactly-once', 'at-most-once']
const RECURRING = 20
const USERS = 4
/** Every other second. So many that each node owns some. */
const UNKNOWN = Array.from({ length: 24 }, (_, i) => ({
  id: `each-rule-${i}`,
  name: 'work',
  ...(i % 2 === 0 ? { rrule: 'FREQ=SECONDLY;INTERVAL=2' } : { cron: '*/2 * * 1-31,LW * *' }),
  ...(i % 3 === 0 && { misfire: 'skip' }),
}))
const CALLS = {
  schedule: async (node, task) => {
    const { id, status } = await node.schedule(task)
    return { id, status }
  },
  run: async (node, task) => {
    const scheduled = await node.schedule(task)
    return { id: scheduled.id, result: await scheduled.result() }
  },
  outcome: (node, id) => node.result(id).then(({ state, result }) => ({ state, result })),
  tasks: (node, filter) => Array.fromAsync(node.tasks(filter)),
  task: (node, id) => node.task(id),
  pause: (node, id) => node.pause(id),
  cancel: (node, id) => node.cancel(id),
  // The groups poll the status, which would otherwise keep the nodes busy.
  status: node => sleep(200).then(() => node.status()),
}
const packageAt = folder => {
  const require = createRequire(join(folder, 'package.json'))
  return import(pathToFileURL(require.resolve('carillon')).href)
}

if (process.env.UPGRADE_NODE !== undefined) await beNode(JSON.parse(process.env.UPGRADE_NODE))

/** One node of the mesh: it does the calls that the driver sends, and writes down what its handlers run. */
async function beNode({ package: folder, log, name, ...options }) {
  const { createNode } = await packageAt(folder)
  const note = (kind, run) =>
    appendFileSync(log, `${kind} ${run.taskId} ${run.scheduledAt} ${run.idempotencyKey} ${name}\n`)
  const node = await createNode({
    ...options,
    mesh: { secret: SECRET, expect: 3 },
    handlers: {
      work: async run => {
        note('began', run)
        await sleep(run.payload?.ms ?? 0)
        run.signal.throwIfAborted()
        note('ended', run)
        return { id: run.taskId }
      },
      // Each attempt has its own token, which shows whose result, step and follow-up were committed.
      strict: async run => {
        note('strict', run)
        const token = randomUUID()
        const step = run.payload.hasStep ? await run.step('draw', () => token) : null
        if (step !== null) appendFileSync(log, `step ${run.taskId} 0 ${step} ${name}\n`)
        await sleep(run.payload.ms)
        run.schedule({ name: 'payout', payload: { of: run.taskId, token } })
        return { token, step }
      },
      payout: ({ payload }) => appendFileSync(log, `payout ${payload.of} 0 ${payload.token} ${name}\n`),
      tick: run => note('tick', run),
      parent: run => {
        run.schedule({ name: 'work', payload: { of: run.taskId } })
        note('ended', run)
      },
    },
  })
  process.on('message', async ({ id, method, args }) => {
    if (method === 'close') {
      await node.close()
      process.exit(0)
    }
    try {
      process.send({ id, value: await CALLS[method](node, ...args) })
    } catch (error) {
      process.send({ id, error: { code: error.code, message: error.message } })
    }
  })
  process.once('disconnect', () => process.exit(1))
  process.send({ up: true })
  await new Promise(() => undefined)
}

const released = await unpackReleased()
const log = join(scratch, 'log')
appendFileSync(log, '')
const addresses = await Promise.all([freeAddress(), freeAddress(), freeAddress()])

async function unpackReleased() {
  const archive = UPGRADE_FROM ?? join(import.meta.dirname, 'data', 'package-0.1.0.tgz')
  const [code] = await once(spawn('tar', ['-xzf', archive, '-C', scratch]), 'exit')
  if (code !== 0) throw new Error(`${archive} can't be unpacked`)
  const folder = join(scratch, 'package')
  await mkdir(folder, { recursive: true })
  const modules = createRequire(join(root, 'package.json'))
    .resolve('libp2p')
    .replace(/[\\/]libp2p[\\/].*/, '')
  await symlink(modules, join(folder, 'node_modules'))
  return folder
}

/** A node in a process of its own. */
class Member {
  #child
  /** Resolves with the signal or the exit code. */
  #ended
  #waiting = new Map()
  #last = 0

  constructor(n, folder) {
    this.n = n
    this.version = folder === released ? 'released' : 'new'
    const join_ = addresses.filter((_, i) => i !== n)
    const options = {
      package: folder,
      log,
      name: `${n}-${this.version}`,
      dataDir: join(scratch, `data-${n}`),
      listen: addresses[n],
      join: join_,
    }
    this.#child = spawn(process.execPath, [import.meta.filename, root, scratch], {
      env: { ...process.env, UPGRADE_NODE: JSON.stringify(options) },
      stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
    })
    this.#ended = new Promise(resolve => this.#child.once('exit', (code, signal) => resolve(signal ?? code)))
    this.up = new Promise((resolve, reject) => {
      this.#child.on('message', ({ up, id, value, error }) => {
        if (up) return resolve(this)
        // The last responses of a process can arrive after its exit has rejected the calls.
        if (!this.#waiting.has(id)) return
        const { answer, refuse } = this.#waiting.get(id)
        this.#waiting.delete(id)
        if (error === undefined) answer(value)
        else refuse(Object.assign(new Error(error.message), { code: error.code }))
      })
      this.#ended.then(code => {
        reject(new Error(`node ${n} (${this.version}) ended with ${code} at its start`))
        for (const { refuse } of this.#waiting.values())
          refuse(Object.assign(new Error('its process has ended'), { code: 'GONE' }))
        this.#waiting.clear()
      })
    })
    this.up.catch(() => undefined)
  }

  call(method, ...args) {
    const id = this.#last++
    return new Promise((answer, refuse) => {
      this.#waiting.set(id, { answer, refuse })
      // A dead process counts as connected until the event loop sees its exit. A write in that interval fails with EPIPE.
      this.#child.send({ id, method, args }, error => {
        if (error === null) return
        this.#waiting.delete(id)
        refuse(Object.assign(new Error(`node ${this.n} is unreachable: ${error.message}`), { code: 'GONE' }))
      })
    })
  }

  async close() {
    this.#child.send({ method: 'close' })
    same(await this.#ended, 0, `how node ${this.n} ended`)
  }

  async kill() {
    this.#child.kill('SIGKILL')
    same(await this.#ended, 'SIGKILL', `how node ${this.n} ended`)
  }
}

const members = addresses.map((_, n) => new Member(n, released))
process.on('exit', () => {
  for (const member of members) member.kill().catch(() => undefined)
})

const isWhole = async member => {
  const { mesh } = await member.call('status')
  return mesh.stores.filter(({ state }) => state === 'live').length === 3 && mesh.ranges.belowReplicas === 0
}
const whole = () =>
  until(async () => (await Promise.all(members.map(isWhole))).every(Boolean), 'the mesh is whole')

/** Repeated at the next node until one answers, as users do: with an id it is safe. */
async function ask(method, ...args) {
  for (let tries = 0; ; tries++) {
    const member = members[((at++ % members.length) + members.length) % members.length]
    try {
      return await member.call(method, ...args)
    } catch (error) {
      const passes = ['GONE', 'CLOSED', 'NOT_OWNER', 'NOT_DURABLE', 'ENGINE_STOPPED', 'ABORTED'].includes(
        error.code,
      )
      if (!passes || tries > 200) throw error
      await sleep(50)
    }
  }
}
let at = 0

const acknowledged = new Set()
const parents = new Set()
const cancelled = []
const results = []
let isOver = false
async function user(first) {
  for (let i = first; !isOver; i += USERS) {
    const name = i % 10 === 3 ? 'parent' : 'work'
    const payload = { ms: i % 7 === 0 ? 300 : 0 }
    const task = { key: `order-${i}`, name, payload, ...(i % 2 === 0 ? { after: (i % 40) * 50 } : {}) }
    const { id } = await ask('schedule', task)
    acknowledged.add(id)
    if (name === 'parent') parents.add(id)
    else if (i % 5 === 0) results.push(ask('run', task))
    if (i % 8 === 0) {
      const far = `far-${i}`
      await ask('schedule', { id: far, name: 'work', at: Date.now() + 15_000 })
      if (await ask('cancel', far)) cancelled.push(far)
    }
    await sleep(10)
  }
}

const strictTasks = []
async function strictUser(guarantee) {
  for (let i = 0; !isOver; i++) {
    // The slow attempts are still running when their node closes or is killed.
    const payload = { ms: i % 3 === 0 ? 1200 : 0, hasStep: guarantee === 'exactly-once' && i % 2 === 0 }
    const task = { key: `${guarantee}-${i}`, name: 'strict', guarantee, payload, after: (i % 5) * 300 }
    const { id } = await ask('schedule', task)
    strictTasks.push({ id, guarantee, outcome: ask('outcome', id) })
    await sleep(50)
  }
}

let work
let began
const parsedLines = []
let parsedBytes = 0
/** Parses only the new lines, because the groups poll the log. */
function lines() {
  if (statSync(log).size === parsedBytes) return parsedLines
  const bytes = readFileSync(log)
  const end = bytes.lastIndexOf('\n') + 1
  for (const line of bytes.toString('utf8', parsedBytes, end).split('\n').slice(0, -1)) {
    const [kind, task, scheduledAt, key, by] = line.split(' ')
    parsedLines.push({ kind, task, scheduledAt: Number(scheduledAt), key, by })
  }
  parsedBytes = end
  return parsedLines
}

const ticksOf = guarantee => Array.from({ length: 6 }, (_, i) => `tick-${guarantee}-${i}`)

group('three nodes of the released version', async () => {
  await Promise.all(members.map(member => member.up))
  await whole()
  const recurring = Array.from({ length: RECURRING }, (_, i) => ({
    id: `each-${i}`,
    name: 'work',
    every: '1s',
    // On a busy machine it may take a second until another node goes on.
    misfire: 'all',
  }))
  for (const task of recurring) await ask('schedule', task)
  began = Date.now()
  await ask('schedule', { id: 'in-2050', name: 'work', payload: { kept: 'ü' }, at: Date.UTC(2050, 0, 1) })
  // Not so soon that it runs before it is paused.
  await ask('schedule', { id: 'held', name: 'work', every: '10s', start: Date.now() + 10_000 })
  await ask('pause', 'held')
  for (const guarantee of STRICT_GUARANTEES)
    for (const id of ticksOf(guarantee))
      await ask('schedule', { id, name: 'tick', every: '1s', misfire: 'all', guarantee })
  work = Promise.all([
    ...Array.from({ length: USERS }, (_, i) => user(i)),
    ...STRICT_GUARANTEES.map(strictUser),
  ])
  work.catch(() => undefined)
  await sleep(2000)
})

if (UPGRADE_ROLLING === undefined) addStopAllUpgrade()
else for (const n of members.keys()) addRollingStep(n)

function addStopAllUpgrade() {
  nextStage()
  group('a rolling upgrade is rejected, and both sides name the upgrade step', async () => {
    await until(() => acknowledged.size > 100, 'the released nodes have accepted tasks')
    for (const each of STRICT_GUARANTEES)
      await until(
        () => strictTasks.filter(({ guarantee }) => guarantee === each).length > 40,
        `there are ${each} tasks`,
      )
    isOver = true
    await work
    await Promise.all([...results, ...strictTasks.map(({ outcome }) => outcome)])
    await members[0].close()
    members[0] = new Member(0, root)
    await members[0].up
    const step = 'Upgrade every node to 0.5.0 first, or stop all nodes and upgrade them together'
    for (const member of members)
      await until(
        async () => (await member.call('status')).mesh.refusals.some(({ line }) => line.includes(step)),
        `node ${member.n} reports the rejection`,
      )
    await until(
      async () => (await members[1].call('status')).mesh.stores.some(({ state }) => state === 'away'),
      'the released nodes continue without the new node',
    )
    same((await members[0].call('status')).mesh.ready, false, 'the readiness of the new node')
    const task = { key: 'beside-the-new-node', name: 'work' }
    const { id } = await until(
      () => members[1].call('run', task).catch(() => undefined),
      'the released nodes run a new task',
    )
    acknowledged.add(id)
    same(
      lines().filter(({ by }) => by === '0-new'),
      [],
      'the runs of the new node',
    )
  })
  nextStage()
  group('all nodes are stopped and upgraded together', async () => {
    await Promise.all(members.map(member => member.close()))
    for (const n of members.keys()) members[n] = new Member(n, root)
    await Promise.all(members.map(member => member.up))
    await whole()
    for (const task of UNKNOWN) await ask('schedule', task)
    const restartedAt = Date.now()
    const caughtUp = () =>
      lines().filter(({ task, scheduledAt }) => /^each-\d/.test(task) && scheduledAt > restartedAt)
    await until(
      () => new Set(caughtUp().map(({ task }) => task)).size === RECURRING,
      'the recurring tasks have caught up',
    )
  })
}

function addRollingStep(n) {
  nextStage()
  group(`node ${n} is replaced`, async () => {
    await members[n].close()
    members[n] = new Member(n, root)
    await members[n].up
    await whole()
    await sleep(2000)
  })
  if (n === 2) return
  nextStage()
  group(`two versions answer alike, ${n + 1} of three nodes new`, async () => {
    const listed = await Promise.all(members.map(member => member.call('tasks', { name: 'nobody' })))
    same(listed, [[], [], []], 'a list')
    for (const member of members) {
      fits(await member.call('task', 'in-2050'), { state: 'scheduled', payload: { kept: 'ü' } })
      fits(await member.call('task', 'held'), { state: 'paused' })
      const task = { key: `by-${n}-${member.n}`, name: 'work' }
      const { id, status } = await member.call('schedule', task)
      same(status, 'created', 'a task of each')
      acknowledged.add(id)
      for (const other of members)
        same(await other.call('run', task), { id, result: { id } }, 'its result, asked at each')
    }
  })
  if (n === 0)
    group('schedules that the released version does not know are taken, whoever owns them', async () => {
      for (const task of UNKNOWN) await members[0].call('schedule', task)
    })
  nextStage()
  group(`one dies, ${n + 1} of three nodes new`, async () => {
    const victim = n === 0 ? 2 : 0
    await members[victim].kill()
    await sleep(1000)
    members[victim] = new Member(victim, victim === 2 ? released : root)
    await members[victim].up
    await whole()
  })
}

nextStage()
group('nothing is lost', async () => {
  isOver = true
  await work
  for (const { id, result } of await Promise.all(results)) same(result, { id }, `the result of ${id}`)
  ok(acknowledged.size > 100, `there was work: ${acknowledged.size} tasks`)
  const ended = () => new Set(lines().flatMap(({ kind, task }) => (kind === 'ended' ? [task] : [])))
  await until(() => acknowledged.isSubsetOf(ended()), 'all that was acknowledged has run', 30_000)
  const all = lines()
  same(
    all.filter(({ task }) => cancelled.includes(task)),
    [],
    'runs of what was cancelled',
  )
  const keys = new Map()
  for (const { task, key } of all)
    if (acknowledged.has(task)) keys.set(task, (keys.get(task) ?? new Set()).add(key))
  same(
    [...keys].filter(([, { size }]) => size > 1),
    [],
    'tasks with two runs',
  )
  const children = ended()
    .difference(acknowledged)
    .values()
    .filter(task => !/^(?:each|far)-/.test(task))
  same(children.toArray().length, parents.size, 'follow-ups')
})
group('no instant of a recurring task is passed over', async () => {
  await sleep(3000)
  const until_ = Date.now() - 3000
  const all = lines()
  for (let i = 0; i < RECURRING; i++) {
    const instants = [
      ...new Set(
        all.flatMap(({ kind, task, scheduledAt }) =>
          kind === 'ended' && task === `each-${i}` ? [scheduledAt] : [],
        ),
      ),
    ]
      .filter(instant => instant < until_)
      .sort((a, b) => a - b)
    ok(instants.length > (until_ - began) / 1000 - 20, `each-${i} ran ${instants.length} times`)
    for (const [k, instant] of instants.entries())
      if (k > 0) same(instant - instants[k - 1], 1000, `the time between two instants of each-${i}`)
  }
})
group('what the released version does not know ran at its own instants only, and goes on', async () => {
  const now = Date.now()
  const runs = () => lines().filter(({ task }) => task.startsWith('each-rule-'))
  const goesOn = ({ id }) => runs().some(({ task, scheduledAt }) => task === id && scheduledAt > now)
  await until(() => UNKNOWN.every(goesOn), 'each of them has run again')
  same(
    runs().filter(({ scheduledAt }) => scheduledAt % 2000 !== 0),
    [],
    'runs at other instants',
  )
})
for (const guarantee of STRICT_GUARANTEES) {
  group(`${guarantee} tasks have one outcome, and only its follow-up runs`, async () => {
    const tasks = strictTasks.filter(task => task.guarantee === guarantee)
    const outcomes = await Promise.all(tasks.map(({ outcome }) => outcome))
    const completed = tasks.filter((_, i) => outcomes[i].state === 'completed')
    ok(completed.length > Math.max(20, tasks.length / 2), `${completed.length} of ${tasks.length} completed`)
    const linesByTask = () => Map.groupBy(lines(), ({ kind, task }) => `${kind} ${task}`)
    await until(() => {
      const logged = linesByTask()
      return completed.every(({ id }) => logged.has(`payout ${id}`))
    }, 'every follow-up has run')
    const logged = linesByTask()
    for (const [i, { id }] of tasks.entries()) {
      const { state, result } = outcomes[i]
      const tokens = kind => [...new Set(logged.get(`${kind} ${id}`)?.map(({ key }) => key))]
      same(await ask('outcome', id), outcomes[i], `the outcome of ${id} after the upgrade`)
      same(tokens('payout'), state === 'completed' ? [result.token] : [], `the follow-ups of ${id}`)
      same(tokens('step'), result?.step ? [result.step] : [], `the step results of ${id}`)
      if (guarantee === 'exactly-once') same(state, 'completed', `the state of ${id}`)
      else ok((logged.get(`strict ${id}`)?.length ?? 0) <= 1, `${id} started at most once`)
    }
  })
  group(`recurring ${guarantee} tasks keep their guarantee`, async () => {
    const now = Date.now()
    for (const id of ticksOf(guarantee)) {
      const starts = () => lines().flatMap(({ task, scheduledAt }) => (task === id ? scheduledAt : []))
      await until(() => starts().some(at => at > now), `${id} has run after the upgrade`)
      const all = starts().filter(at => at <= now)
      const occurrences = (Math.max(...all) - Math.min(...all)) / 1000 + 1
      same(
        new Set(all).size,
        guarantee === 'exactly-once' ? occurrences : all.length,
        `distinct runs of ${id}`,
      )
    }
  })
}
nextStage()
group('what was held and what lies ahead is there still', async () => {
  for (const member of members) {
    fits(await member.call('task', 'in-2050'), { state: 'scheduled', payload: { kept: 'ü' } })
    fits(await member.call('task', 'held'), { state: 'paused', occurrences: 0 })
    await fails(() => member.call('cancel', 'never-there'), 'NOT_FOUND')
  }
})
// The CPU time of a node counts only if its process ends before this process.
await judge({ atOnce: 1, nodes: [{ close: () => Promise.all(members.map(member => member.kill())) }] })
