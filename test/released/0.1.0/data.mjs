/**
 * Opens copies of the stored data directories with a version of Carillon: all that was acknowledged has to be there, and to go on.
 *
 *     node data.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 *
 * They are opened with the clock a few minutes after they were written, when what is kept for an hour or for 30 days is there still;
 * and, those that were cut off, with today's date too, however many years later that is. Each time in a process of its own.
 */

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { cp, readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  aCount,
  anInstant,
  aText,
  fails,
  fits,
  freeAddress,
  group,
  isFree,
  judge,
  load,
  nextStage,
  ok,
  root,
  same,
  scratch,
  until,
} from '../shared/early-kit.mjs'
import { MISSING, TICKS } from './data/contents.mjs'

const here = import.meta.dirname
const MINUTE = 60_000
const { OPENS, WHEN } = process.env
async function openAll() {
  const began = Date.now()
  const answers = []
  const line = async opens => {
    for (const each of opens) answers.push(await openedBy(...each))
  }
  await Promise.all([
    line([
      ['one-closed', 'then'],
      ['one-killed', 'then'],
      ['one-killed', 'now'],
    ]),
    line([
      ['mesh-closed', 'then'],
      ['mesh-killed', 'now'],
    ]),
  ])
  const held = answers.reduce((sum, answer) => sum + answer.held, 0)
  const all = answers.reduce((sum, answer) => sum + answer.all, 0)
  if (process.env.TIMES) console.error(`${Date.now() - began} ms in all`)
  console.log(`${held} of ${all} groups hold`)
  process.exit(held === all && answers.every(({ code }) => code === 0) ? 0 : 1)
}

async function openedBy(opens, when) {
  const archives = opens.startsWith('one') ? ['one-node'] : ['mesh-node-1', 'mesh-node-2', 'mesh-node-3']
  const [kind, end] = opens.split('-')
  const folder = join(scratch, `${opens}-${when}`)
  for (const archive of archives) {
    const tar = spawn('sh', [
      '-c',
      'mkdir -p "$1" && tar -xzf "$0" -C "$1" "$2"',
      join(here, 'data', `${archive}.tgz`),
      folder,
      end,
    ])
    const [code] = await once(tar, 'exit')
    if (code !== 0) throw new Error(`${archive}.tgz can't be unpacked`)
  }
  const { now } = JSON.parse(await readFile(join(folder, end, 'expected.json'), 'utf8'))
  // Away from a full minute: some of the tasks are due then, and a late run that has not begun by then is missed.
  const then = Math.floor((when === 'now' ? Date.now() : now) / MINUTE + 6) * MINUTE + 5000
  const clock = ['--import', new URL('../shared/clock.mjs', import.meta.url).href]
  const env = {
    ...process.env,
    OPENS: opens,
    LANE: kind === 'one' ? 1 : 2,
    WHEN: when,
    FOLDER: join(folder, end),
    CLOCK: then,
    CLOCK_SET_AT: Date.now(),
  }
  const child = spawn(process.execPath, [...clock, import.meta.filename, root, folder], {
    env,
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  let out = ''
  child.stdout.setEncoding('utf8').on('data', text => {
    out += text
  })
  const [code, signal] = await once(child, 'close')
  const lines = out.trimEnd().split('\n')
  const [, held, all] = /^(\d+) of (\d+) groups hold$/.exec(lines.pop()) ?? [0, 0, 1]
  const name = `${kind === 'one' ? 'one node' : 'a mesh'}, ${end}, opened ${when === 'now' ? 'today' : 'soon after'}`
  for (const each of lines) if (each !== '') console.log(`${name}: ${each}`)
  if (all === 1 && held === 0) console.log(`${name}: ended with ${signal ?? code}`)
  return { held: Number(held), all: Number(all), code }
}

/** Those of data/contents.mjs, mended. */
function mended() {
  return {
    echo: run => run.payload,
    fails: run => ({ mended: run.attempt, key: run.idempotencyKey }),
    refuses: () => 'today',
    parent: () => 'no more',
    hangs: run => ({ attempt: run.attempt, fence: run.fence }),
    nobody: run => run.payload,
  }
}

async function openOne(end) {
  const expected = JSON.parse(await readFile(join(process.env.FOLDER, 'expected.json'), 'utf8'))
  const { createNode } = await load()
  const dataDir = join(process.env.FOLDER, 'data')
  const broken = join(process.env.FOLDER, 'broken')
  if (end === 'closed') await cp(dataDir, broken, { recursive: true })
  const node = await createNode({ dataDir, handlers: mended(), http: await freeAddress(), commands: true })

  group('it is the same store, with its token', async () => {
    same(node.http.token, expected.http.token, 'the token')
    fits(await node.status(), { store: expected.store, durable: true, ready: true, mesh: null })
  })
  addGroups(node, [node], expected, end)
  if (end === 'closed') {
    group('a broken byte is noticed, and a repair saves the rest', async () => {
      await breakLog(join(broken, 'db'))
      await fails(() => createNode({ dataDir: broken }), 'STORE_CORRUPT')
      await using repaired = await createNode({ dataDir: broken, repair: true })
      const { length } = await Array.fromAsync(repaired.tasks({ name: 'mail.send' }))
      ok(length > 300, `most tasks are there, not ${length}`)
    })
  }
  if (end === 'killed') {
    group('what was cut off goes on as was promised', async () => {
      const exactly = await runOf(node, 'cut:exactly-once')
      fits(exactly, { state: 'completed', attempt: 2, result: { attempt: 2, fence: aText } })
      same((await runOf(node, 'cut:at-most-once')).state, 'unknown', 'the at-most-once run')
      same((await node.task('cut:at-most-once')).state, 'dead', 'its task')
    })
  }
  await judge({ nodes: [node] })
}

async function breakLog(folder) {
  const name = (await readdir(folder)).find(each => each.endsWith('.log'))
  const bytes = await readFile(join(folder, name))
  bytes[Math.floor(bytes.length / 2)] ^= 16
  await writeFile(join(folder, name), bytes)
}

async function openMesh(end) {
  const expected = JSON.parse(await readFile(join(process.env.FOLDER, 'expected.json'), 'utf8'))
  const { createNode, createClient } = await load()
  const old = WHEN === 'then'
  // Where they were, or, later, elsewhere.
  if (old)
    await until(
      async () =>
        (await Promise.all(expected.addresses.map(each => isFree(Number(each.split(':')[1]))))).every(
          Boolean,
        ),
      'its ports are free',
    )
  const addresses = old ? expected.addresses : await Promise.all([1, 2, 3].map(freeAddress))
  const nodes = await Promise.all(
    addresses.map((listen, i) => {
      const join_ = old ? {} : { join: addresses.filter(each => each !== listen) }
      return createNode({
        dataDir: join(process.env.FOLDER, `${i + 1}`),
        listen,
        ...join_,
        network: 'local',
        handlers: mended(),
      })
    }),
  )

  group('it is the same mesh, of the same stores, and each has all ranges', async () => {
    const status = await until(async () => {
      const view = await nodes[0].status()
      const { stores, ranges } = view.mesh
      return (
        stores.every(({ state }) => state === 'live') &&
        ranges.belowReplicas + ranges.unsure + ranges.copying === 0 &&
        view
      )
    }, 'all three are live and have everything')
    fits(status.mesh, {
      id: expected.mesh,
      admitted: true,
      quorum: 2,
      stores: expected.stores,
      ranges: { kept: 256, of: 256 },
    })
    for (const [id, range] of Object.entries(expected.ranges))
      same((await nodes[1].ring(id)).range.range, range, `the range of ${id}`)
  })
  if (old) {
    group('a join token from before lets a client in', async () => {
      const client = await createClient({ join: [expected.token] })
      fits(await client.task('history'), { id: 'history', payload: 'again' })
      await client.close()
    })
  }
  addGroups(nodes[1], nodes, expected, end)
  await judge({ nodes })
}

const runOf = (node, id) =>
  until(
    async () => (await node.runs(id).catch(() => [])).find(run => run.endedAt !== null),
    `the run of ${id} has ended`,
  )

const RECURS_NOW = /^(missed:|ticks$)/
const GOES_ON = /^(retry:soon|waits|cut:)/
const DEAD = /^dead:/

function addGroups(node, nodes, expected, end) {
  const isOld = WHEN === 'then'
  const isMesh = nodes.length > 1
  const far = expected.tasks.filter(({ id }) => !RECURS_NOW.test(id) && !GOES_ON.test(id) && !DEAD.test(id))
  const task = async id => (await node.task(id)) ?? { id, state: 'not there' }

  group('every task that waits is there, with all its fields, and no other', async () => {
    const found = new Map((await Array.fromAsync(node.tasks())).map(each => [each.id, each]))
    ok(far.length > 1000, 'a thousand tasks were written')
    // 0.1.0 called a task running that only waits for its next attempt.
    const stateOf = ({ id, state }) => (id === 'retry:far' ? 'scheduled' : state)
    for (const each of far) fits(found.get(each.id), { ...each, state: stateOf(each) }, each.id)
    const known = new Set(expected.tasks.map(({ id }) => id))
    same(
      [...found.keys()].filter(id => !known.has(id)),
      [],
      'what was not there before',
    )
  })

  group('tags, names and states find them', async () => {
    const ids = async filter => (await Array.fromAsync(node.tasks(filter))).map(({ id }) => id).sort()
    const wanted = test =>
      far
        .filter(test)
        .map(({ id }) => id)
        .sort()
    same(
      await ids({ tag: 'tag 3' }),
      wanted(({ policy }) => policy.tags.includes('tag 3')),
      'those with a tag',
    )
    same(
      await ids({ name: 'clean_up' }),
      wanted(({ name }) => name === 'clean_up'),
      'those of a handler',
    )
    same(
      await ids({ state: 'paused' }),
      wanted(({ state }) => state === 'paused'),
      'those that are paused',
    )
    if (isOld) ok((await ids({ state: 'dead' })).includes('dead:tries'), 'dead ones are listed')
  })

  // What follows changes some of them.
  nextStage()

  group('runs of recurring tasks are kept, and a failed one can be driven again', async () => {
    fits(await node.runs('history'), expected.runs.history, 'the runs of history')
    const [failed, ...before] = expected.runs['history:failed']
    fits(await node.runs('history:failed'), [failed, ...before])
    same(await node.retry('history:failed'), failed.id, 'what is driven again')
    const again = await until(
      async () => (await node.runs('history:failed')).find(({ state }) => state === 'completed'),
      'it completes',
    )
    fits(again, { id: failed.id, attempt: 3, result: { mended: 3, key: failed.id } })
  })

  group('a key counts still, and has its result', async () => {
    const done = await node.schedule({ name: 'echo', key: 'done' })
    fits(done, { id: expected.keyed, status: 'exists' })
    // The end of a one-shot is kept for an hour.
    if (isOld) same(await done.result(), { result: 'of a keyed one' }, 'its result')
    fits(await node.schedule({ name: 'mail.send', key: 'order 7 ü', payload: 'another' }), {
      status: 'exists',
    })
  })

  group('what was under way goes on', async () => {
    fits(await runOf(node, 'retry:soon'), {
      ...pick(expected.runs['retry:soon'][0], 'id', 'scheduledAt'),
      state: 'completed',
      attempt: 2,
    })
    fits(await runOf(node, 'waits'), {
      ...pick(expected.runs.waits[0], 'id', 'scheduledAt'),
      state: 'completed',
      attempt: 1,
      result: 'for a handler',
    })
    if (end === 'killed')
      fits(await runOf(node, 'cut:at-least-once'), { state: 'completed', attempt: 2, result: { attempt: 2 } })
  })

  group('missed instants are accounted for, and the next ones are in step', async () => {
    for (const [id, { misfire }] of Object.entries(MISSING)) {
      const was = expected.tasks.find(each => each.id === id)
      await until(async () => (await task(id)).nextAt > Date.now() - 2000, `${id} is up to date`)
      const view = await task(id)
      fits(view, {
        ...pick(was, 'id', 'name', 'schedule', 'policy', 'payload', 'createdAt'),
        state: 'scheduled',
        open: [],
      })
      ok(
        view.nextAt % MINUTE === 0 && view.nextAt <= Date.now() + MINUTE,
        `the next instant of ${id} is the next minute`,
      )
      const late = (await node.runs(id)).filter(({ scheduledAt }) => scheduledAt > was.lastAt)
      const [least, most] = misfire === 'skip' ? [0, 1] : typeof misfire === 'object' ? [3, 4] : [1, 2]
      ok(
        late.length >= least && late.length <= most,
        `${id} has ${late.length} late runs, not ${least} to ${most}`,
      )
      for (const run of late)
        fits(run, { state: 'completed', result: view.payload, scheduledAt: at => at % MINUTE === 0 })
    }
  })

  group('what recurs all the time goes on', async () => {
    const opened = Date.now()
    const run = await until(
      async () => (await node.runs(TICKS.id)).find(each => each.scheduledAt > opened && each.endedAt),
      'it ticks',
    )
    fits(run, {
      state: 'completed',
      manual: false,
      attempt: 1,
      result: 'tick',
      scheduledAt: at => at % 2000 === 0,
    })
  })

  if (isOld) addShortLived(node, expected, isMesh)

  group('held, cancelled and triggered as before', async () => {
    const paused = far.filter(({ id, state }) => state === 'paused' && id.startsWith('far:'))
    ok(paused.length > 5, 'some are paused')
    same(await node.resume(paused[1].id), true, 'to resume')
    fits(await task(paused[1].id), { state: 'scheduled', nextAt: paused[1].nextAt })
    same(await node.cancel(far.find(({ id }) => id === 'far:100').id), true, 'to cancel')
    same(await node.task('far:100'), null, 'what was cancelled')
    const last = far.findLast(
      ({ id, state, schedule }) => id.startsWith('far:') && state === 'scheduled' && schedule.kind === 'cron',
    )
    node.handle(last.name, () => 'by hand')
    const run = await node.trigger(last.id)
    fits(await runOf(node, last.id), { id: run, manual: true, state: 'completed', result: 'by hand' })
    fits(await task(last.id), { nextAt: last.nextAt, occurrences: 0 })
  })
}

/** What is kept for an hour, or 30 days. */
function addShortLived(node, expected, isMesh) {
  group('the dead are there with their errors, and can be driven again or let go', async () => {
    for (const each of expected.tasks.filter(({ id }) => DEAD.test(id))) {
      fits(await node.task(each.id), each, each.id)
      fits(await node.runs(each.id), expected.runs[each.id], `the runs of ${each.id}`)
    }
    same(await node.retry('dead:tries'), expected.runs['dead:tries'][0].id, 'what is driven again')
    const again = await until(
      async () => (await node.runs('dead:tries')).find(({ state }) => state === 'completed'),
      'it completes',
    )
    fits(again, { attempt: 5, result: { mended: 5 }, startedAt: anInstant })
    same(await node.cancel('dead:refused'), true, 'to let one go')
  })

  group('the ended are remembered with their results', async () => {
    for (const id of ['done', 'parent', ...(isMesh ? [] : ['done:command'])])
      fits(await node.runs(id), expected.runs[id], `the runs of ${id}`)
    same(await node.task('done'), null, 'an ended task')
    fits(await node.status(), { counters: { created: aCount } })
    await fails(() => node.cancel('never:there'), 'NOT_FOUND')
  })
}

function pick(value, ...names) {
  return Object.fromEntries(names.filter(name => value[name] !== undefined).map(name => [name, value[name]]))
}

if (OPENS === undefined) await openAll()
else await (OPENS.startsWith('one') ? openOne : openMesh)(OPENS.split('-')[1])
