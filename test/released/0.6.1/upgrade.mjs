/**
 * A rolling upgrade under load: three nodes of version 0.6.1 are replaced by nodes of the given package, one at a time. Nodes are
 * killed in between, and one node is rolled back. No acknowledged task may be lost, and all three guarantees must hold.
 *
 *     node upgrade.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * The check compares the responses to callers with the lines that the handlers have logged. Each node is a process that runs this file
 * with UPGRADE_NODE set. The nodes form a mesh, unless UPGRADE_ON is `postgres`.
 */

import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { appendFileSync, readFileSync, statSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import {
  fits,
  freeAddress,
  group,
  ok,
  root,
  runGroups,
  same,
  scratch,
  sleep,
  unpackBaseline,
  until,
} from '../shared/kit.mjs'
import { startPostgres } from '../shared/postgres.mjs'

const SECRET = 'what only these nodes know'
const STRICT_GUARANTEES = ['exactly-once', 'at-most-once']
const RECURRING = 20
const USERS = 4
/** These tasks are due every other second. There are enough for each node to own some. */
const RULES = Array.from({ length: 24 }, (_, i) => ({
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

const released = unpackBaseline()
const log = join(scratch, 'log')
appendFileSync(log, '')
const addresses = await Promise.all([freeAddress(), freeAddress(), freeAddress()])
const store = process.env.UPGRADE_ON === 'postgres' ? (await startPostgres()).create('upgrade') : undefined

function storageOf(n) {
  if (store !== undefined) return { store, listen: 'database', defer: true }
  return {
    dataDir: join(scratch, `data-${n}`),
    listen: addresses[n],
    join: addresses.toSpliced(n, 1),
    mesh: { secret: SECRET, expect: 3 },
  }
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
    this.folder = folder
    const options = { package: folder, log, name: `${n}-${this.version}`, ...storageOf(n) }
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
  if (store !== undefined) return mesh?.ready === true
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

/** A deferred call needs no scheduler. Its caller waits for the task, so that the load cannot outgrow a slow scheduler. */
async function schedule(task) {
  const { id, status } = await ask('schedule', task)
  if (status === 'deferred') await ask('task', id)
  return id
}

const acknowledged = new Set()
const parents = new Set()
const cancelled = []
const results = []
let isOver = false
async function user(first) {
  for (let i = first; !isOver; i += USERS) {
    const name = i % 10 === 3 ? 'parent' : 'work'
    const payload = { ms: i % 7 === 0 ? 300 : 0 }
    // 0.6.1 can start a task before storing it. With a fixed time, a call that is repeated after a kill gives the same run ID.
    const task = { key: `order-${i}`, name, payload, at: Date.now() + (i % 2 === 0 ? (i % 40) * 50 : 0) }
    const id = await schedule(task)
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
    const id = await schedule(task)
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

for (const n of members.keys()) addRollingStep(n)

async function start(n, folder) {
  members[n] = new Member(n, folder)
  await members[n].up
  await whole()
}

async function replace(n, folder) {
  await members[n].close()
  await start(n, folder)
  await sleep(2000)
}

/** In a mesh, a node of each version is killed. On PostgreSQL, only the death of the scheduler causes a takeover. */
async function victimAfter(n) {
  if (store === undefined) return members[n === 0 ? 2 : 0]
  return until(async () => {
    const statuses = await Promise.all(members.map(member => member.call('status')))
    return members[statuses.findIndex(({ role }) => role === 'scheduler')]
  }, 'an instance is the scheduler')
}

function addRollingStep(n) {
  group(`node ${n} is replaced`, () => replace(n, root))
  if (n === 2) return
  group(`two versions answer alike, ${n + 1} of three nodes new`, async () => {
    const listed = await Promise.all(members.map(member => member.call('tasks', { name: 'nobody' })))
    same(listed, [[], [], []], 'a list')
    for (const member of members) {
      fits(await member.call('task', 'in-2050'), { state: 'scheduled', payload: { kept: 'ü' } })
      fits(await member.call('task', 'held'), { state: 'paused' })
      const task = { key: `by-${n}-${member.n}`, name: 'work' }
      const { id, status } = await member.call('schedule', task)
      ok(['created', 'deferred'].includes(status), `the new task of node ${member.n} is ${status}`)
      acknowledged.add(id)
      for (const other of members)
        same(await other.call('run', task), { id, result: { id } }, 'its result, asked at each')
    }
  })
  if (n === 0)
    group('a new node schedules recurrence rules on nodes of both versions', async () => {
      for (const task of RULES) await members[0].call('schedule', task)
    })
  group(`one dies, ${n + 1} of three nodes new`, async () => {
    const victim = await victimAfter(n)
    await victim.kill()
    await sleep(1000)
    await start(victim.n, victim.folder)
  })
  if (n === 0) return
  group(`node ${n} is rolled back, and upgraded again`, async () => {
    await replace(n, released)
    await replace(n, root)
  })
}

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
group('the recurrence rules ran only at their occurrences, and continue', async () => {
  const now = Date.now()
  const runs = () => lines().filter(({ task }) => task.startsWith('each-rule-'))
  const goesOn = ({ id }) => runs().some(({ task, scheduledAt }) => task === id && scheduledAt > now)
  await until(() => RULES.every(goesOn), 'each of them has run again')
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
group('what was held and what lies ahead is there still', async () => {
  for (const member of members) {
    fits(await member.call('task', 'in-2050'), { state: 'scheduled', payload: { kept: 'ü' } })
    fits(await member.call('task', 'held'), { state: 'paused', occurrences: 0 })
    fits(await member.call('cancel', 'never-there').catch(error => error), { code: 'NOT_FOUND' })
  }
})
// The CPU time of a node counts only if its process ends before this process.
group('the nodes are still running', () => Promise.all(members.map(member => member.kill())))
await runGroups()
