/**
 * A program as users write them, which asserts what they rely on of all that is newer than what `released` has: steps, history and reasons, events
 * of the mesh, alerts, flow control, places of handlers, guards, the outbox, and databases as stores.
 *
 *     node api.mjs PATH-TO-PACKAGE-ROOT SCRATCH-DIR
 */

import { execFileSync } from 'node:child_process'
import { createHmac, randomUUID } from 'node:crypto'
import { cp, mkdir, readFile, stat, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { pathToFileURL } from 'node:url'
import {
  aCount,
  aFlag,
  aFunction,
  aNumber,
  anInstant,
  aText,
  fails,
  fits,
  freeAddress,
  group,
  judge,
  leaveOut,
  listOf,
  load,
  nextStage,
  ok,
  oneOf,
  orNull,
  require,
  same,
  scratch,
  serve,
  sleep,
  until,
  within,
} from '../released/kit.mjs'
import { startMariaDb, startPostgres, startRedis } from './servers.mjs'

const carillon = await load()
const { createClient, createHttpClient, createNode, defineHandler, handlerAt, NonRetryableError } = carillon
const guard = await load('carillon/guard')
const outbox = await load('carillon/outbox')
const HOUR = 3_600_000
const FAR = Date.UTC(2050, 0, 1)

group('the doors of the package', async () => {
  for (const name of ['createHttpClient', 'defineHandler', 'handlerAt']) fits(carillon[name], aFunction, name)
  fits(await load('carillon/http'), {
    createHttpClient: aFunction,
    isCarillonError: aFunction,
    CarillonError: aFunction,
  })
  for (const name of ['once', 'latest', 'fetchOnce', 'compareAndSet', 'guardTables'])
    fits(guard[name], aFunction, name)
  for (const name of ['enqueue', 'relayOutbox']) fits(outbox[name], aFunction, name)
  same(require('carillon/guard').once, guard.once, 'what require gives')
})

// ------------------------------------------------------------------------------------------------------------- one node

const told = []
const lines = []
const done = {}
/** How often it was done, by what. */
const did = what => {
  done[what] = (done[what] ?? 0) + 1
}
const untilAborted = run =>
  new Promise((_, reject) => run.signal.addEventListener('abort', () => reject(run.signal.reason)))
const handlers = {
  echo: run => run.payload,
  fails: run => {
    throw Object.assign(new TypeError(`no luck at ${run.attempt}`), { code: 'NO_LUCK' })
  },
  hangs: untilAborted,
  slow: async run => {
    await sleep(run.payload ?? 300)
    return run.tenant
  },
  order: async run => {
    did(`${run.taskId} entered`)
    run.log('entered')
    const charge = await run.step('charge', ({ idempotencyKey, attempt, signal }) => {
      did(`${run.taskId} charged`)
      return { idempotencyKey, attempt, isAborted: signal.aborted, at: new Date(0) }
    })
    const mails = [await run.step('mail', () => 'first'), await run.step('mail', () => 'second')]
    const early = await run.waitFor('early')
    await run.sleep('1200ms')
    const answer = await run.waitFor('approved', { timeout: '30 days' })
    const parcels = await run.all(run.payload.items.map(payload => ({ name: 'echo', payload })))
    return { charge, mails, early, answer, parcels, version: run.version }
  },
  bank: run =>
    run.step(
      'call',
      ({ attempt }) => {
        if (attempt < 3) throw new Error(`busy ${attempt}`)
        return { step: attempt, run: run.attempt }
      },
      { retry: { kind: 'fixed', base: 10, max: 5 } },
    ),
  catches: async run => {
    const codes = []
    const caught = async (name, act) =>
      codes.push(
        await act().then(
          () => 'none',
          error => [name, error.code ?? error.name, error.message].slice(0, error.code ? 2 : 3).join(' '),
        ),
      )
    await caught('step', () => run.step('late', ({ signal }) => untilAborted({ signal }), { timeout: 50 }))
    await caught('wait', () => run.waitFor('nobody sends it', { timeout: 50 }))
    await caught('plain', () => run.step('plain', () => Promise.reject(new RangeError('too far'))))
    // The limit of a run was raised from 1 MiB to 64: beyond it a step throws as it did.
    for (let i = 0; i < 17; i++)
      await caught('much', () => run.step(`much ${i}`, () => 'x'.repeat(4_000_000)))
    return codes.filter(code => code !== 'none')
  },
  trip: async run => {
    const undo = (booking, { idempotencyKey }) => {
      did(`undo ${booking} ${typeof idempotencyKey}`)
      order.push(booking)
    }
    await run.step('car', () => 'car 7', { undo })
    await run.step('hotel', () => 'room 9', { undo })
    await run.step('flight', () => {
      throw new NonRetryableError('no seat')
    })
  },
  counts: async run => {
    const n = await run.step('next', () => run.payload.n + 1)
    return n < 3 ? run.restart({ n }) : { n, id: run.id }
  },
  family: async run => {
    const { until: how, detached, tasks } = run.payload
    return run.all(tasks, { until: how, detached })
  },
  waits: async run => {
    const before = run.version < 2 ? await run.step('fax', () => 'faxed') : 'posted'
    return { before, message: await run.waitFor('go'), version: run.version }
  },
  owned: async run => {
    await run.assertOwned()
    run.schedule({ name: 'echo', payload: 'follow-up', after: '1h', tags: ['follow-up'] })
    return { id: run.id, same: run.id === run.idempotencyKey, tenant: run.tenant }
  },
}
const order = []
const { log } = console
console.log = (...values) => values[0] === 'printed' || log(...values)
const node = await createNode({
  dataDir: join(scratch, 'data'),
  handlers,
  http: await freeAddress(),
  monitor: await freeAddress(),
  commands: ['echo *', 'test *'],
  log: line => lines.push(line),
  labels: ['gpu'],
  keep: { age: '7d', failures: '60d', runs: 2000, bytes: 100_000_000 },
  limits: { limited: { concurrency: 1 } },
})
node.on('changed', event => told.push(event))
node.on('failing', event => told.push(event))
const result = async (task, options) => (await node.schedule(task, options)).result()
const runOf = (id, test = run => run.endedAt !== null, at = node) =>
  until(async () => (await at.runs(id).catch(() => [])).find(test), `a run of ${id} like ${test}`)
const waiting = ({ state }) => state === 'waiting'

const RUN = {
  id: aText,
  task: aText,
  name: aText,
  state: aText,
  scheduledAt: anInstant,
  manual: aFlag,
  attempt: aCount,
  startedAt: orNull(anInstant),
  endedAt: orNull(anInstant),
  retryAt: orNull(anInstant),
}
const ENDED_RUN = { ...RUN, endedAt: anInstant, node: aText, worker: aText, latenessMs: aNumber }

group('steps: done once, in order, with waits, messages and children', async () => {
  const task = await node.schedule({ id: 'order-1', name: 'order', payload: { items: ['tea', 'cups'] } })
  const runId = await node.send('order-1', 'early', [1, { a: null }])
  fits(runId, /^order-1@\d+/)
  const steps = [
    { name: 'charge', kind: 'step', state: 'completed', endedAt: anInstant },
    { name: 'mail', kind: 'step', state: 'completed' },
    { name: 'mail#2', kind: 'step', state: 'completed' },
    { name: 'early', kind: 'wait', state: 'completed' },
  ]
  const asleep = await runOf('order-1', run => waiting(run) && run.steps?.length > steps.length)
  fits(asleep, { ...RUN, id: runId, wakeAt: anInstant })
  fits(asleep.steps.slice(0, 5), [
    ...steps,
    { name: 'sleep', kind: 'sleep', state: oneOf('waiting', 'completed') },
  ])
  const isWaiting = async () =>
    (await Array.fromAsync(node.tasks({ state: 'waiting', name: 'order' }))).some(
      ({ id }) => id === 'order-1',
    )
  await until(isWaiting, 'it is listed as waiting')
  const asks = await runOf('order-1', run => waiting(run) && run.steps?.at(-1).name === 'approved')
  fits(await node.task('order-1'), { state: 'waiting', open: [{ id: runId, state: 'waiting' }] })
  fits(asks.steps.at(-1), { kind: 'wait', state: 'waiting', endedAt: null, until: anInstant })
  fits(await node.explain('order-1'), { verdict: 'waiting', reasons: list => list[0].code === 'steps' })
  same(await node.send(runId, 'approved', { by: 'ann' }), runId, 'to whom the message goes')
  const charge = { idempotencyKey: aText, attempt: 1, isAborted: false, at: '1970-01-01T00:00:00.000Z' }
  const given = await task.result()
  fits(given, { charge, mails: ['first', 'second'], version: 1 })
  same([given.early, given.answer, given.parcels], [[1, { a: null }], { by: 'ann' }, ['tea', 'cups']])
  const [run] = await node.runs('order-1')
  fits(run, { ...RUN, id: runId, state: 'completed', attempt: 1 })
  same(done['order-1 charged'], 1, 'how often it charged')
  ok(done['order-1 entered'] > 1, 'the handler was left, and entered again')
  same(
    (await node.logs('order-1')).map(({ line }) => line),
    ['entered'],
    'what it logged',
  )
  await fails(() => node.send('nobody', 'approved'), 'NOT_FOUND')
})

group('steps: errors, tries, undo and restart', async () => {
  same(await result({ name: 'bank' }), { step: 3, run: 1 })
  same(await result({ name: 'catches' }), [
    'step TIMEOUT',
    'wait TIMEOUT',
    'plain RangeError too far',
    'much TOO_MANY',
  ])
  await fails(() => result({ id: 'trip', name: 'trip' }), {
    code: 'RUN_FAILED',
    cause: { message: 'no seat' },
  })
  same(order, ['room 9', 'car 7'], 'what is undone, in order')
  const [trip] = await node.runs('trip')
  fits(trip, {
    state: 'failed',
    attempt: 1,
    steps: listOf({ name: aText, kind: oneOf('step', 'undo'), endedAt: anInstant }),
  })
  fits(trip.steps[0], { name: 'car', state: 'completed', result: 'car 7' })
  fits(trip.steps[2], {
    name: 'flight',
    state: 'failed',
    error: { name: 'NonRetryableError', message: 'no seat' },
  })
  const { n, id } = await result({ id: 'counts', name: 'counts', payload: { n: 0 } })
  same(n, 3, 'after two restarts')
  fits(id, /^counts@/)
  same((await node.runs('counts')).length, 1, 'it is one run')
})

group('steps: child tasks', async () => {
  const family = (payload, more) => result({ name: 'family', payload, retry: false, ...more })
  const bad = { name: 'fails', retry: false }
  const good = { name: 'echo', payload: 1 }
  fits(await family({ until: 'settled', tasks: [good, bad] }), [
    { status: 'fulfilled', value: 1 },
    { status: 'rejected', reason: { code: 'NO_LUCK' } },
  ])
  await fails(() => family({ tasks: [good, bad] }), { code: 'RUN_FAILED', cause: { code: 'RUN_FAILED' } })
  const child = { name: 'hangs', tags: ['sibling'] }
  await fails(() => family({ until: 'first-failure', tasks: [child, bad] }), 'RUN_FAILED')
  const siblings = async tag => (await Array.fromAsync(node.tasks({ tag }))).length
  await until(async () => (await siblings('sibling')) === 0, 'the other child is cancelled')
  for (const [detached, tag] of [
    [true, 'detached'],
    [false, 'bound'],
  ]) {
    const tasks = [{ name: 'hangs', tags: [tag] }]
    await node.schedule({
      id: `parent ${tag}`.replace(' ', ':'),
      name: 'family',
      payload: { detached, tasks },
    })
    await until(async () => (await siblings(tag)) === 1, 'the child runs')
    same(await node.cancel(`parent:${tag}`), true)
  }
  await until(async () => (await siblings('bound')) === 0, 'the bound child is cancelled')
  const [left, ...others] = await Array.fromAsync(node.tasks({ tag: 'detached' }))
  same([others.length, await node.cancel(left.id)], [0, true], 'the detached one goes on')
})

group('steps: deploys, pause and cancel', async () => {
  const begin = async id => {
    const task = await node.schedule({ id, name: 'waits', retry: false })
    await runOf(id, waiting)
    return task
  }
  const [old, changed, held, dropped] = await Promise.all(['old', 'changed', 'held', 'dropped'].map(begin))
  await node.pause('held')
  await node.send('held', 'go', 'early')
  same([await node.cancel('dropped'), await fails(() => dropped.result(), 'RUN_CANCELLED')].length, 2)
  node.handle('waits', handlers.waits, { version: 2 })
  await node.send('old', 'go')
  same(await old.result(), { before: 'faxed', message: null, version: 1 }, 'a run goes on as it began')
  fits(await node.task('held'), { state: 'paused' })
  same(await node.resume('held'), true)
  same((await held.result()).message, 'early')
  const next = await node.schedule({ id: 'next', name: 'waits' })
  await node.send('next', 'go', 1)
  same(await next.result(), { before: 'posted', message: 1, version: 2 })
  node.handle('waits', async run => ({ message: await run.waitFor('go') }), { version: 3 })
  await node.send('changed', 'go')
  await fails(() => changed.result(), { code: 'RUN_FAILED', cause: { code: 'STEPS_CHANGED' } })
  node.handle('waits', handlers.waits, { version: 4 })
  await node.retry('changed')
  await until(
    async () => (await node.runs('changed'))[0].state === 'completed',
    'it is put back, and completes',
  )
})

group('what else a run has', async () => {
  const task = await node.schedule({ id: 'owned', name: 'owned', tenant: 'acme' })
  fits(await task.result(), { id: /^owned@/, same: true, tenant: 'acme' })
  fits(await Array.fromAsync(node.tasks({ tag: 'follow-up' })), [{ name: 'echo', payload: 'follow-up' }])
  let isRefused
  node.handle('given-up', async run => {
    await untilAborted(run).catch(() => undefined)
    isRefused = await run.assertOwned().then(
      () => 'owned',
      error => error.code,
    )
  })
  await node.schedule({ id: 'given-up', name: 'given-up' })
  await runOf('given-up', ({ state }) => state === 'running')
  await node.cancel('given-up')
  same(await until(() => isRefused, 'it asks'), 'NOT_OWNER')
})

// ------------------------------------------------------------------------------------------------- what ran, and why

group('history: ended runs of all tasks', async () => {
  const since = Date.now()
  const made = await node.schedule([
    ...Array.from({ length: 7 }, (_, i) => ({ id: `past:${i}`, name: 'past', payload: i, tags: ['past'] })),
    { name: 'past', key: 'past key', payload: 'keyed' },
    { id: 'past:bad', name: 'fails', retry: false, tags: ['past'] },
  ])
  node.handle('past', run => run.payload)
  await Promise.allSettled(made.map(task => task.result()))
  const list = async filter => (await Array.fromAsync(node.runs(filter))).map(({ task }) => task)
  await until(async () => (await list({ since, tag: 'past' })).length === 8, 'all are in the history')
  const [first] = await Array.fromAsync(node.runs({ since, name: 'past', limit: 1 }))
  fits(first, { ...ENDED_RUN, state: 'completed' })
  same((await list({ name: 'past' })).length, 8)
  same(await list({ name: 'past', key: 'past key' }), [made[7].id])
  same(await list({ since: '1h', state: 'failed', tag: 'past' }), ['past:bad'])
  same(await list({ task: 'past:3' }), ['past:3'])
  same(await list({ name: 'past', until: since }), [])
  same((await list({ name: 'past', node: first.node })).length, 8)
  same(await list({ name: 'past', node: 'nobody' }), [])
  const page = await node.runs({ name: 'past', limit: 5 }).page()
  fits(page, { runs: listOf(ENDED_RUN), cursor: aText })
  const rest = await node.runs({ name: 'past', limit: 5, cursor: page.cursor }).page()
  same([page.runs.length, rest.runs.length, rest.cursor], [5, 3, null], 'pages')
  const times = [...page.runs, ...rest.runs].map(({ endedAt }) => endedAt)
  same(
    times,
    [...times].sort((a, b) => b - a),
    'newest first',
  )
  const counts = await until(async () => {
    const all = await node.runs({ since: '2h', name: 'past' }).counts()
    return all.reduce((sum, { completed }) => sum + completed, 0) === 8 && all
  }, 'they are counted')
  const none = { failed: 0, cancelled: 0, missed: 0, skipped: 0, unknown: 0 }
  fits(counts, listOf({ hour: at => at % HOUR === 0, name: 'past', completed: aCount, ...none }))
  same(await list({ tag: 'past', state: 'failed', retried: true }), [])
  const retried = await node.retry('past:bad')
  await runOf('past:bad', ({ id, endedAt }) => id === retried && endedAt !== null)
  await fails(() => node.runs({ state: 'well' }).page(), 'INVALID')
})

group('explain: why a task ran, or not', async () => {
  const why = async (id, at, wanted) => {
    const answer = await node.explain(id, at)
    const [verdict, ...codes] = wanted.split(' ')
    fits(answer, {
      task: id,
      name: aText,
      verdict,
      reasons: listOf({ code: aText, text: aText }),
      owner: aText,
    })
    fits(answer, { at: orNull(anInstant), nextAt: orNull(anInstant), attempts: listOf({ attempt: aCount }) })
    const found = answer.reasons.map(({ code }) => code)
    for (const code of codes) ok(found.includes(code), `${id} is explained by ${code}, not only ${found}`)
    return answer
  }
  const year = { start: Date.UTC(2049, 0, 1), cron: '0 9 * * *' }
  await node.schedule([
    { id: 'why:ran', name: 'echo' },
    { id: 'why:tries', name: 'fails', retry: { max: 2, base: 1 } },
    { id: 'why:retry', name: 'fails', retry: { max: 2, kind: 'fixed', base: '1h' } },
    { id: 'why:nobody', name: 'nobody-has-it' },
    { id: 'why:daily', name: 'echo', ...year, end: Date.UTC(2049, 5, 1), max: 3 },
    { id: 'why:held', name: 'echo', ...year },
    { id: 'why:now', name: 'hangs' },
  ])
  await node.pause('why:held')
  await runOf('why:ran')
  await runOf('why:tries')
  const { run, attempts } = await why('why:ran', undefined, 'ran completed')
  fits(run, ENDED_RUN)
  const ATTEMPT = { attempt: 1, node: aText, worker: aText, startedAt: anInstant, endedAt: anInstant }
  fits(attempts, [{ ...ATTEMPT, end: 'completed', latenessMs: aNumber }])
  await why(run.id, undefined, 'ran completed').catch(error =>
    ok(/task is/.test(error.message), error.message),
  )
  fits((await why('why:tries', undefined, 'ran failed attempt-failed')).attempts, [
    { ...ATTEMPT, error: aText },
    { ...ATTEMPT, attempt: 2 },
  ])
  await runOf('why:retry', ({ retryAt }) => retryAt !== null)
  await why('why:retry', undefined, 'waiting retry')
  await why('why:nobody', undefined, 'waiting no-worker')
  await why('why:daily', Date.UTC(2049, 0, 2, 9), 'will-run scheduled')
  await why('why:daily', '2049-01-02T10:00:00Z', 'will-not-run not-scheduled')
  await why('why:daily', new Date(Date.UTC(2049, 0, 20, 9)), 'will-not-run max')
  await why('why:held', Date.UTC(2049, 0, 2, 9), 'will-not-run paused')
  await runOf('why:now', ({ state }) => state === 'running')
  await why('why:now', undefined, 'running')
  await fails(() => node.explain('why:never'), 'NOT_FOUND')
  await fails(() => node.explain('why:ran', 'soon'), 'INVALID')
  for (const id of ['why:retry', 'why:nobody', 'why:now']) await node.cancel(id)
})

group('explain: instants that passed without a run', async () => {
  const every = { name: 'hangs', every: 200 }
  await node.schedule([
    { id: 'why:overlap', ...every, overlap: 'skip' },
    { id: 'why:paused', ...every, name: 'echo' },
  ])
  await runOf('why:paused')
  await node.pause('why:paused')
  const pausedAt = Math.ceil(Date.now() / 200 + 2) * 200
  const skipped = await runOf('why:overlap', ({ state }) => state === 'skipped')
  const { verdict, reasons } = await node.explain('why:overlap', skipped.scheduledAt)
  same([verdict, reasons[0].code], ['did-not-run', 'overlap'])
  await until(() => Date.now() > pausedAt + 1500, 'that instant is past')
  fits(await node.explain('why:paused', pausedAt), {
    verdict: 'did-not-run',
    reasons: list => list[0].code === 'paused',
  })
  const long = await node.explain('why:paused', pausedAt - 30 * HOUR)
  fits(long, { verdict: 'did-not-run', reasons: list => list.some(({ code }) => code === 'later') })
  await node.cancel('why:overlap')
  await node.cancel('why:paused')
})

// ------------------------------------------------------------------------------------------- events of the whole mesh

group('watch: what happens, as it happens', async () => {
  const seen = []
  const events = node.watch()
  const reading = (async () => {
    for await (const event of events) {
      seen.push(event)
      if (event.task === 'seen:last' && event.type === 'run') break
    }
  })()
  const some = node.watch({ name: 'bank', types: ['step', 'run'] })
  const tagged = node.watch({ tag: 'seen' })
  await node.schedule({ id: 'seen:fails', name: 'fails', retry: { max: 2, base: 1 }, tags: ['seen', 'b'] })
  fits((await tagged.next()).value, {
    type: 'scheduled',
    task: 'seen:fails',
    tags: ['seen', 'b'],
    nextAt: anInstant,
  })
  await runOf('seen:fails')
  await node.schedule({ id: 'seen:steps', name: 'bank' })
  await runOf('seen:steps')
  await node.schedule({ id: 'seen:waits', name: 'order', payload: { items: [] } })
  await runOf('seen:waits', waiting)
  await node.send('seen:waits', 'early')
  await runOf('seen:waits', run => run.steps?.some(({ name }) => name === 'sleep'))
  await node.schedule({ id: 'seen:nobody', name: 'nobody-sees' })
  await until(
    () => seen.some(({ name, type }) => type === 'no-worker' && name === 'nobody-sees'),
    'that is told',
  )
  await node.schedule({ id: 'seen:late', name: 'late', timeout: 30, retry: false })
  await until(
    () => seen.some(({ type, task }) => type === 'late-end' && task === 'seen:late'),
    'a late end is told',
  )
  await node.schedule({ id: 'seen:last', name: 'echo' })
  await within(reading, 60_000, 'the last event')
  const find = (task, type) => seen.find(event => event.task === task && event.type === type)
  const OF_RUN = {
    at: anInstant,
    node: aText,
    name: aText,
    run: aText,
    scheduledAt: anInstant,
    attempt: aCount,
  }
  const error = { name: 'TypeError', message: aText, code: 'NO_LUCK' }
  for (const [task, type, wanted] of [
    ['seen:fails', 'start', OF_RUN],
    ['seen:fails', 'retry', { ...OF_RUN, nextAt: anInstant, error }],
    ['seen:fails', 'run', { ...OF_RUN, state: 'failed', startedAt: anInstant, error }],
    ['seen:steps', 'step', { ...OF_RUN, step: 'call', kind: 'step', state: 'retrying', nextAt: anInstant }],
    ['seen:waits', 'wait', { ...OF_RUN, steps: [aText], nextAt: orNull(anInstant) }],
    ['seen:waits', 'go-on', OF_RUN],
    ['seen:late', 'late-end', { run: aText, attempt: 1, ended: 'completed' }],
  ])
    fits(find(task, type), wanted, `the event ${type} of ${task}`)
  fits(
    seen.find(({ type }) => type === 'no-worker'),
    { name: aText, waiting: aCount },
  )
  const steps = []
  for await (const event of some) {
    // Another group has a run of this handler, too.
    if (event.task !== 'seen:steps') continue
    steps.push(`${event.type} ${event.state}`)
    if (event.type === 'run') break
  }
  same(steps, ['step retrying', 'step retrying', 'step completed', 'run completed'])
  await tagged.return()
  same(await tagged.next(), { value: undefined, done: true })
  const ended = node.watch({ signal: AbortSignal.timeout(20) })
  // Other groups may have their events until then.
  const toTheEnd = async () => {
    for await (const _ of ended);
  }
  await within(
    toTheEnd().catch(error => fits(error, { code: 'ABORTED' })),
    60_000,
    'the end by the signal',
  )
  await fails(() => node.watch({ types: ['nothing'] }).next(), 'INVALID')
  for (const id of ['seen:waits', 'seen:nobody']) await node.cancel(id)
})
handlers.late = () => sleep(600)
node.handle('late', handlers.late)

// ------------------------------------------------------------------------------------------------------------- alerts

group('alerts', async () => {
  const hook = await serve(({ path }) => [path === '/gone' ? 404 : 200])
  const { alerts } = node
  const ALERT = {
    name: 'ops',
    on: listOf(oneOf('failed', 'late', 'never-ran', 'dead', 'clock', 'copies', 'disk', 'outage')),
    ...{ lateMs: 60_000, neverRanMs: 300_000, dead: 10, skewMs: 1000, freeBytes: 2 ** 30, againMs: HOUR },
  }
  const view = await alerts.set('ops', { url: `${hook.url}/secret?x=1` })
  fits(view, { ...ALERT, url: url => url.startsWith(hook.url) && !url.includes('secret') })
  await alerts.test('ops')
  fits(hook.requests, [
    { method: 'POST', path: '/secret?x=1', headers: { 'content-type': /^application\/json/ } },
  ])
  const TOLD = {
    text: aText,
    kind: aText,
    subject: value => typeof value === 'string',
    alert: 'ops',
    host: aText,
  }
  fits(JSON.parse(hook.requests[0].body), { ...TOLD, at: value => !Number.isNaN(new Date(value).getTime()) })
  const all = {
    on: ['failed'],
    handlers: ['alarming'],
    late: '2m',
    neverRan: '10m',
    dead: 5,
    skew: '2s',
    free: 1e6,
    again: '2h',
  }
  fits(await alerts.set('ops', { url: `${hook.url}/secret`, ...all }), {
    ...{ on: ['failed'], handlers: ['alarming'], lateMs: 120_000, neverRanMs: 600_000, dead: 5 },
    ...{ skewMs: 2000, freeBytes: 1e6, againMs: 2 * HOUR },
  })
  node.handle('alarming', handlers.fails)
  const alert = await until(async () => {
    // Nodes know an alert within half a minute, and tell of what comes then.
    await node.schedule({ name: 'alarming', retry: false })
    await sleep(1000)
    return hook.requests[1]
  }, 'it is told of a failed run')
  fits(JSON.parse(alert.body), { ...TOLD, kind: 'failed', text: /alarming/ })
  const file = join(scratch, 'alert.txt')
  await alerts.set('shell', { command: `echo "$CARILLON_ALERT_KIND/$CARILLON_ALERT_TEXT" > '${file}'` })
  await alerts.test('shell')
  fits(await readFile(file, 'utf8'), /^\S+\/./)
  fits(await alerts.list(), [{ name: 'ops' }, { name: 'shell', command: /^echo/ }])
  await alerts.set('gone', { url: `${hook.url}/gone` })
  await alerts.set('forbidden', { command: 'uname' })
  for (const name of ['gone', 'forbidden']) await fails(() => alerts.test(name), 'ALERT_FAILED', name)
  for (const name of ['ops', 'shell', 'gone', 'forbidden']) same(await alerts.remove(name), true)
  same([await alerts.remove('ops'), await alerts.list()], [false, []])
  await fails(() => alerts.test('ops'), 'NOT_FOUND')
  for (const wrong of [
    {},
    { url: 'ftp://x' },
    { url: hook.url, command: 'x' },
    { url: hook.url, on: ['noise'] },
  ])
    await fails(() => alerts.set('x', wrong), 'INVALID', JSON.stringify(wrong))
})

// ------------------------------------------------------------------------------------------------------- flow control

group('limits: concurrency and rate', async () => {
  let [running, most] = [0, 0]
  const counted = async run => {
    most = Math.max(most, ++running)
    await sleep(run.payload ?? 100)
    running--
    return run.tenant
  }
  const looked = Promise.withResolvers()
  node.handle('limited', run => counted(run).finally(() => looked.promise))
  const limitOf = async name => (await node.status()).limits.filter(each => each.name === name)
  await until(async () => (await limitOf('limited')).length > 0, 'it is known')
  const tasks = await node.schedule([400, 50, 50, 50].map(payload => ({ name: 'limited', payload })))
  fits(
    await until(async () => {
      const [limit] = await limitOf('limited')
      return limit.running === 1 && limit.waiting > 0 && limit
    }, 'one runs, others wait'),
    { concurrency: 1 },
  )
  const held = await Promise.all(tasks.slice(1).map(({ id }) => node.explain(id)))
  ok(
    held.some(({ reasons }) => reasons.some(({ code }) => code === 'limit')),
    'the limit is the reason',
  )
  looked.resolve()
  await Promise.all(tasks.map(task => task.result()))
  same(most, 1, 'most at a time')

  node.handle('rated', handlers.echo, { limit: { rate: '2/h' } })
  fits(await until(async () => (await limitOf('rated'))[0], 'it is known'), {
    rate: '2/h',
    running: 0,
    waiting: 0,
  })
  const rated = await node.schedule([1, 2, 3].map(i => ({ id: `rated:${i}`, name: 'rated' })))
  const isDone = id => node.runs(id).then(([run]) => run?.state === 'completed')
  const count = async () => (await Promise.all(rated.map(({ id }) => isDone(id)))).filter(Boolean).length
  await until(async () => (await count()) === 2, 'two of three are done')
  await sleep(500)
  same(await count(), 2, 'those within the hour')
  for (const { id } of rated) await node.cancel(id)

  ;[running, most] = [0, 0]
  node.handle('each', counted, { limit: [{ concurrency: 5 }, { concurrency: 1, per: 'tenant' }] })
  fits(
    await until(async () => {
      const limits = await limitOf('each')
      return limits.length === 2 && limits.sort((a, b) => (a.per ?? '').localeCompare(b.per ?? ''))
    }, 'both are known'),
    [{ concurrency: 5 }, { concurrency: 1, per: 'tenant' }],
  )
  const all = await node.schedule(
    ['a', 'a', 'b', 'b'].map(tenant => ({ name: 'each', tenant, payload: 300 })),
  )
  same(await Promise.all(all.map(task => task.result())), ['a', 'a', 'b', 'b'])
  same(most, 2, 'one of each tenant')
  for (const limit of [{}, { concurrency: 0 }, { rate: 'often' }, { waiting: 5, per: 'week' }])
    await fails(() => node.handle('wrong', handlers.echo, { limit }), 'INVALID', JSON.stringify(limit))
})

group('limits: how many may wait', async () => {
  let open
  const gate = new Promise(resolve => {
    open = resolve
  })
  node.handle('full', () => gate, { concurrency: 1, limit: { waiting: 3 } })
  fits(
    await until(async () => (await node.status()).limits.find(({ name }) => name === 'full'), 'it is known'),
    { waitingMax: 3 },
  )
  const refused = await until(async () => {
    try {
      await node.schedule({ name: 'full' })
      return undefined
    } catch (error) {
      return error
    }
  }, 'it is full')
  fits(refused, { code: 'QUEUE_FULL' })
  await fails(
    () => node.schedule({ name: 'full' }, { whenFull: 'wait', signal: AbortSignal.timeout(100) }),
    'ABORTED',
  )
  fits(await node.schedule({ name: 'full', after: '1h' }), { status: 'created' })
  const patient = node.schedule({ name: 'full' }, { whenFull: 'wait' })
  open('opened')
  same(await (await patient).result(), 'opened')
})

group('tenants, and one after the other', async () => {
  const ran = []
  let isOpen = false
  node.handle(
    'turns',
    async run => {
      await until(() => isOpen, 'all are scheduled')
      ran.push(run.tenant)
    },
    { concurrency: 1 },
  )
  const many = Array.from({ length: 40 }, () => ({ name: 'turns', tenant: 'large' }))
  const tasks = await node.schedule([...many, { name: 'turns', tenant: 'small' }])
  fits(await node.task(tasks[40].id), { tenant: 'small' })
  same((await Array.fromAsync(node.tasks({ tenant: 'small', name: 'turns' }))).length, 1)
  isOpen = true
  await Promise.all(tasks.map(task => task.result()))
  ok(ran.indexOf('small') < 10, `the small tenant has its turn soon, not as number ${ran.indexOf('small')}`)

  const seen = []
  node.handle('sync', async run => {
    if (run.attempt === 1 && run.payload === 2) throw new Error('once more')
    await sleep(20)
    seen.push(`${run.tenant} ${run.payload}`)
  })
  const ordered = []
  for (const payload of [1, 2, 3])
    for (const tenant of ['x', 'y'])
      ordered.push(
        await node.schedule({
          name: 'sync',
          tenant,
          payload,
          inOrder: true,
          retry: { kind: 'fixed', base: 300 },
        }),
      )
  await Promise.all(ordered.map(task => task.result()))
  for (const tenant of ['x', 'y'])
    same(
      seen.filter(each => each.startsWith(tenant)),
      [1, 2, 3].map(i => `${tenant} ${i}`),
    )
  const keyed = tenant => node.schedule({ name: 'sync', tenant, inOrder: true, key: 'k', payload: 0 })
  same(
    [(await keyed('x')).status, (await keyed('y')).status, (await keyed('x')).status],
    ['created', 'created', 'exists'],
  )
  for (const wrong of [
    { inOrder: true },
    { inOrder: true, tenant: 'x', every: '1h' },
    { inOrder: true, tenant: 'x', id: 'a' },
  ])
    await fails(() => node.schedule({ name: 'sync', ...wrong }), 'INVALID', JSON.stringify(wrong))
  await fails(() => node.schedule({ name: 'sync', tenant: 'a "b"' }), { code: 'INVALID', field: 'tenant' })
})

group('debounce and throttle', async () => {
  const seen = []
  node.handle('joined', run => {
    seen.push(`${run.taskId.includes('id:') ? run.taskId : 'key'} ${run.payload}`)
  })
  const call = (payload, more) => node.schedule({ name: 'joined', payload, ...more })
  const slow = { key: 'doc-16', debounce: '1h' }
  const first = await call(1, slow)
  same(
    [first.status, (await call(2, slow)).status, (await call(3, slow)).status],
    ['created', 'replaced', 'replaced'],
  )
  fits(await node.task(first.id), { payload: 3, policy: { debounce: { waitMs: HOUR } } })
  const [one, two] = [1, 2].map(payload => ({ name: 'joined', payload }))
  const debounced = { key: 'doc-17', debounce: '500ms' }
  await node.schedule([one, two].map(task => ({ ...task, ...debounced })))
  await until(() => seen.length > 0, 'it runs')
  const throttled = { id: 'id:push', throttle: '2s' }
  await call('a', throttled)
  await until(() => seen.includes('id:push a'), 'the first call runs at once')
  await node.schedule(['b', 'c'].map(payload => ({ name: 'joined', payload, ...throttled })))
  await until(() => seen.includes('id:push c'), 'the latest payload runs')
  same([seen[0], seen[1], seen.at(-1)], ['key 2', 'id:push a', 'id:push c'])
  fits(await call(1, { key: 'most', debounce: { wait: '1h', max: '2h' } }), { status: 'created' })
  await fails(() => call(1, { debounce: '1s' }), 'INVALID')
  await fails(() => call(1, { key: 'x', throttle: '1s', debounce: '1s' }), 'INVALID')
})

// ------------------------------------------------------------------------------------------------- handlers and options

/** What a validator of payloads looks like, by Standard Schema. */
const numbers = {
  '~standard': {
    version: 1,
    vendor: 'own',
    validate: value =>
      typeof value?.n === 'number'
        ? { value: value.n * 10 }
        : { issues: [{ message: 'no number', path: ['n'] }] },
  },
}

group('handlers: payloads that are checked, batches, what they print', async () => {
  node.handle('checked', run => run.payload + 1, { payload: numbers })
  same(await result({ name: 'checked', payload: { n: 4 } }), 41)
  await fails(() => node.schedule({ name: 'checked', payload: { n: 'x' } }), {
    code: 'INVALID',
    message: /no number/,
  })
  const defined = defineHandler({ payload: numbers, concurrency: 2 }, run => run.payload)
  same(await defined({ payload: { n: 1 } }), 10, 'a test calls it as it is')
  node.handle('defined', defined)
  same(await result({ name: 'defined', payload: { n: 2 } }), 20)

  const batches = []
  const insert = runs => {
    batches.push(runs.length)
    return runs.map(run => (run.payload === 2 ? new RangeError('not 2') : run.payload * 2))
  }
  node.handle('insert', insert, { batch: { max: 10, wait: '300ms' } })
  const tasks = await node.schedule([1, 2, 3].map(payload => ({ name: 'insert', payload, retry: false })))
  fits(await Promise.allSettled(tasks.map(task => task.result())), [
    { value: 2 },
    { reason: { code: 'RUN_FAILED', cause: { message: 'not 2' } } },
    { value: 6 },
  ])
  same(Math.max(...batches), 3, 'they come together')

  node.handle('prints', run => console.log('printed', run.payload), { capture: 'console' })
  const { id } = await node.schedule({ name: 'prints', payload: 5 })
  await until(
    async () => (await node.logs(id)).some(({ line }) => line === 'printed 5'),
    'what it printed is kept',
  )
  for (const wrong of [{ concurrency: 0 }, { batch: 0 }, { capture: 'all' }, { payload: 5 }, { retries: 3 }])
    await fails(() => node.handle('wrong', handlers.echo, wrong), 'INVALID', JSON.stringify(wrong))
})

group('labels, and a task for each process', async () => {
  same(await result({ name: 'echo', label: 'gpu', payload: 'here' }), 'here')
  const { id } = await node.schedule({ name: 'echo', label: 'eu' })
  await until(
    async () => (await node.status()).withoutWorker.some(({ name }) => name === 'echo@eu'),
    'nobody has that label',
  )
  same(await node.cancel(id), true)
  fits((await node.status()).processes, listOf({ label: aText, handlers: listOf(aText) }))
  node.handle('empty-cache', run => run.payload, { broadcast: true })
  const tasks = await until(
    () => node.broadcast({ name: 'empty-cache', payload: 1 }).catch(() => undefined),
    'it is known',
  )
  fits(tasks, [{ name: 'empty-cache', status: 'created' }])
  same(await tasks[0].result(), 1)
})

group('new options of tasks, and of calls', async () => {
  const task = await node.schedule({
    id: 'kept',
    name: 'echo',
    start: FAR,
    every: '1h',
    max: 2,
    keep: { runs: 1, age: '90d' },
  })
  fits(await node.task('kept'), { policy: { keep: { runs: 1, ageMs: 90 * 24 * HOUR } } })
  same(task.ended, undefined)
  for (let i = 0; i < 2; i++)
    await runOf('kept', run => run.endedAt, { runs: async () => [await run('kept')] })
  fits(await node.task('kept'), { lastRun: { state: 'completed', endedAt: anInstant, failures: 0 } })
  fits(await node.schedule({ id: 'over', name: 'echo', every: '1h', end: Date.now() - HOUR }), {
    status: 'exists',
    ended: true,
  })
  const late = await node.schedule({ id: 'too-late', name: 'comes-never', startWithin: '200ms' })
  await fails(() => late.result(), 'RUN_MISSED')
  const again = () =>
    node.schedule({ name: 'echo', payload: 'once', after: '1h' }, { requestId: 'my request' })
  same((await again()).id, (await again()).id, 'a repeated request')
  const keyed = await node.schedule({ name: 'echo', key: 'long', keyTtl: '7d', after: '1h' })
  fits(await node.task(keyed.id), { keyTtlMs: 7 * 24 * HOUR })
  fits(await Array.fromAsync(node.tasks({ key: 'long' })), [{ id: keyed.id }])
  await node.ready()
  for (const [field, value] of [
    ['label', 'a b'],
    ['startWithin', 'soon'],
    ['keep', { runs: -1 }],
    ['throttle', '1s'],
  ])
    await fails(() => node.schedule({ name: 'echo', [field]: value }), 'INVALID', field)
})
async function run(id) {
  const started = await node.trigger(id)
  return runOf(id, each => each.id === started && each.endedAt !== null)
}

group('status, health, metrics and what is logged', async () => {
  fits(await node.status(), {
    version: /^\d+\.\d+\.\d+/,
    counters: { late: aCount },
    processes: listOf({ label: aText }),
    limits: listOf({ name: aText, running: aCount, waiting: aCount }),
  })
  const { url, token } = node.monitor
  fits(token, aText)
  const get = async (path, headers) => {
    const answer = await fetch(`${url}${path}`, { headers })
    return [answer.status, await answer.text()]
  }
  same([(await get('/healthz'))[0], (await get('/readyz'))[0], (await get('/metrics'))[0]], [200, 200, 401])
  const [status, text] = await get('/metrics', { authorization: `Bearer ${token}` })
  same([status, (await readFile(join(scratch, 'data/METRICS_TOKEN'), 'utf8')).trim()], [200, token])
  const names = [
    ...[
      'scheduling_lag_seconds',
      'runs_total',
      'run_seconds_total',
      'retries_total',
      'missed_total',
      'waiting_runs',
    ],
    ...[
      'limit_running_runs',
      'limit_waiting_runs',
      'running_runs',
      'tasks_created_total',
      'dead_tasks',
      'takes_work',
    ],
    ...['commit_seconds', 'wakeups_total', 'event_loop_delay_seconds', 'journal_bytes', 'store_bytes'],
    ...['store_free_bytes', 'start_time_seconds'],
  ]
  for (const name of names) ok(text.includes(`\n# TYPE carillon_${name} `), `there is the metric ${name}`)
  await until(() => lines.length > 0, 'what nobody listens to is logged')
  fits(lines, listOf(aText))
  await until(() => told.some(({ type }) => type === 'failing'), 'it is told')
  fits(
    told.find(({ type }) => type === 'failing'),
    { run: { state: 'failed' }, count: aCount },
  )
})

// --------------------------------------------------------------------------------------------------- places of handlers

const place = join(scratch, 'place.mjs')
await writeFile(
  place,
  `import { isMainThread } from 'node:worker_threads'
  export default async run => {
    const { payload, taskId, attempt } = run
    if (payload === 'dies') process.exit(7)
    if (payload === 'fails') throw Object.assign(new RangeError('too far'), { retryable: false })
    if (payload === 'deaf') for (;;);
    run.log('at', payload)
    run.schedule({ name: 'echo', after: '1h', tags: ['of ' + taskId] })
    const step = await run.step('look', () => ({ isMainThread, pid: process.pid }))
    return { ...step, attempt, payload }
  }`,
)
await writeFile(join(scratch, 'nothing.mjs'), 'export const nothing = 1\n')
const at = pathToFileURL(place)

for (const [kind, wanted, more] of [
  ['inline', { isMainThread: true, pid: process.pid }, {}],
  ['thread', { isMainThread: false, pid: process.pid }, { memoryMb: 64 }],
  ['process', { isMainThread: true, pid: pid => pid !== process.pid }, { memoryMb: 256 }],
])
  group(`a handler in a file: ${kind}`, async () => {
    const name = `at-${kind}`
    const options = kind === 'inline' ? {} : { run: kind, concurrency: 1, grace: '200ms', ...more }
    await node.handle(name, at, options)
    const task = await node.schedule({ id: name, name, payload: { a: [1] } })
    fits(await task.result(), { ...wanted, attempt: 1, payload: { a: [1] } })
    await until(async () => (await node.logs(name)).some(({ line }) => line === 'at { a: [ 1 ] }'), 'it logs')
    same((await Array.fromAsync(node.tasks({ tag: `of ${name}` }))).length, 1, 'its follow-up')
    await fails(() => result({ name, payload: 'fails' }), {
      code: 'RUN_FAILED',
      cause: { name: 'RangeError', message: 'too far' },
    })
    for (const file of ['missing.mjs', 'nothing.mjs'])
      await fails(() => node.handle('wrong', new URL(file, at), options), 'INVALID', file)
    if (kind === 'inline') return
    await fails(() => result({ id: `dies:${kind}`, name, payload: 'dies' }), {
      code: 'RUN_FAILED',
      cause: { code: 'ATTEMPT_LOST' },
    })
    await fails(() => result({ name, payload: 'deaf', timeout: 300, retry: false }), {
      code: 'RUN_FAILED',
      cause: { code: 'TIMEOUT' },
    })
    fits(await result({ name, payload: 'again' }), { payload: 'again' })
  })

group('a handler at another service, over HTTP', async () => {
  const service = await serve(({ headers, body }, n) => {
    const payload = body === '' ? undefined : JSON.parse(body)
    if (payload === 'busy' && headers['carillon-attempt'] === '1') return [500, 'not now']
    if (payload === 'later' && n % 2 === 1) return [503, '', { 'retry-after': '0' }]
    if (payload === 'wrong') return [422, 'no such customer']
    return payload === 'text' ? [200, 'plain'] : [200, { got: payload ?? null }]
  })
  const secret = 'known to both'
  const options = { run: 'http', secret, headers: { 'x-from': 'here' }, timeout: '10s' }
  node.handle('service', handlerAt(new URL(`${service.url}/do`), options))
  same(await result({ name: 'service', payload: { n: 1 }, tenant: 'Ann B' }), { got: { n: 1 } })
  const [{ method, path, headers, body }] = service.requests
  same([method, path, body, headers['x-from']], ['POST', '/do', '{"n":1}', 'here'])
  fits(headers, {
    ...{ 'content-type': /^application\/json/, 'idempotency-key': /@\d+$/, 'carillon-attempt': '1' },
    ...{
      'carillon-scheduled-at': /^\d{4}-\d\d-\d\dT.+Z$/,
      'carillon-tenant': 'Ann%20B',
      'carillon-fence': undefined,
    },
  })
  const signed = ({ headers: h, body: text }) => {
    const [, t, mac] = /^t=(\d+),v1=(\w+)$/.exec(h['carillon-signature'])
    const four = `${t}\n${h['idempotency-key']}\n${h['carillon-fence'] ?? ''}\n${text}`
    same(mac, createHmac('sha256', secret).update(four).digest('hex'), 'its signature')
  }
  signed(service.requests[0])
  same(await result({ name: 'service', payload: 'text', guarantee: 'exactly-once' }), 'plain')
  fits(service.requests[1].headers, { 'carillon-fence': aText })
  signed(service.requests[1])
  same(await result({ name: 'service' }), { got: null })
  await result({ id: 'busy', name: 'service', payload: 'busy', retry: { base: 1 } })
  fits(await node.runs('busy'), [{ attempt: 2, state: 'completed' }])
  if (service.requests.length % 2 === 1) await result({ name: 'service' })
  await result({ id: 'later', name: 'service', payload: 'later' })
  fits(await node.runs('later'), [{ attempt: 1, state: 'completed' }])
  await fails(() => result({ id: 'wrong', name: 'service', payload: 'wrong' }), 'RUN_FAILED')
  fits(await node.runs('wrong'), [{ attempt: 1, state: 'failed', error: { message: /no such customer/ } }])
  for (const wrong of [{ secret: '' }, { headers: { 'a b': '1' } }, { timeout: 'soon' }])
    await fails(
      () => handlerAt(new URL(service.url), { run: 'http', ...wrong }),
      'INVALID',
      JSON.stringify(wrong),
    )
})

/** Programs of this machine, and the libraries that they need, as a root file system. */
async function makeRoot(folder) {
  const programs = ['/bin/sh', '/bin/cat', '/usr/bin/tr', '/bin/sleep']
  const libraries = programs.flatMap(program =>
    [...execFileSync('ldd', [program], { encoding: 'utf8' }).matchAll(/(\/\S+) \(0x/g)].map(
      ([, path]) => path,
    ),
  )
  for (const path of new Set([...programs, ...libraries])) {
    await mkdir(dirname(join(folder, path)), { recursive: true })
    await cp(path, join(folder, path), { dereference: true })
  }
  for (const name of ['proc', 'dev', 'sys', 'tmp']) await mkdir(join(folder, name))
  return pathToFileURL(`${folder}/`)
}
const hasRunc = () => {
  try {
    return process.getuid?.() === 0 && execFileSync('runc', ['--version'], { stdio: 'pipe' }).length > 0
  } catch {
    return false
  }
}

group('a handler in a container', async () => {
  for (const wrong of [
    { cpus: 0 },
    { memoryMb: 1 },
    { runtime: 'lxc' },
    { env: { a: 5 } },
    { command: 'ls' },
  ])
    await fails(() => handlerAt('image:1', { run: 'container', ...wrong }), 'INVALID', JSON.stringify(wrong))
  if (!hasRunc()) return leaveOut('handlers in containers', 'runc')
  const root = await makeRoot(join(scratch, 'root'))
  const add = (name, script, more) =>
    node.handle(name, root, {
      run: 'container',
      runtime: 'runc',
      command: ['/bin/sh', '-c', script],
      ...more,
    })
  await add('shout', 'echo "$GREETING $CARILLON_RUN $CARILLON_ATTEMPT $CARILLON_TENANT" >&2; tr a-z A-Z', {
    ...{ env: { GREETING: 'hello' }, memoryMb: 64, cpus: 1, network: false, concurrency: 1, grace: '1s' },
  })
  same(await result({ id: 'shout', name: 'shout', payload: { size: 'large' }, tenant: 'ann' }), {
    SIZE: 'LARGE',
  })
  const [run] = await node.runs('shout')
  await until(async () => (await node.logs('shout')).length > 0, 'it logs')
  same((await node.logs('shout'))[0].line, `hello ${run.id} 1 ann`)
  await add('text', 'echo plain text')
  same(await result({ name: 'text' }), 'plain text')
  await add('refuses', 'echo not a number >&2; exit 65')
  await fails(() => result({ id: 'refuses', name: 'refuses' }), {
    code: 'RUN_FAILED',
    cause: { message: /not a number/ },
  })
  fits(await node.runs('refuses'), [{ attempt: 1 }])
  await add('exits', 'exit 3')
  await fails(() => result({ id: 'exits', name: 'exits', retry: { max: 2, base: 1 } }), 'RUN_FAILED')
  fits(await node.runs('exits'), [{ attempt: 2 }])
})

// -------------------------------------------------------------------------------------------- guards, and the outbox

const fenced = (n, taskId = 'order') => ({ taskId, idempotencyKey: `${taskId}@${n}`, fence: `000${n}` })
const servers = { postgres: undefined, maria: undefined, redis: undefined }
const starting = Promise.all([
  startPostgres().then(server => {
    servers.postgres = server
  }),
  startMariaDb().then(server => {
    servers.maria = server
  }),
  startRedis().then(server => {
    servers.redis = server
  }),
])
starting.catch(() => undefined)

/** The same promises with each database. `query` takes a statement; `within` gives a connection that has a transaction open. */
async function guardsAndOutbox({ db, within: transact, query }) {
  const tables = await guard.guardTables(node, db, { keep: '40 days' })
  const { once, latest } = guard
  const answers = []
  await transact(async tx => answers.push(await once(tx, fenced(1)), await once(tx, fenced(1), 'mail')))
  await transact(async tx => answers.push(await once(tx, fenced(1)), await once(tx, fenced(2))))
  same(answers, [true, true, false, true], 'what once() answers')
  const newer = []
  for (const n of [2, 1, 2, 3]) await transact(async tx => newer.push(await latest(tx, fenced(n, 'price'))))
  same(newer, [true, false, true, true], 'what latest() answers')
  await tables.close()

  const name = `relayed-${db.constructor.name}`
  const got = []
  node.handle(name, run => got.push(run.payload))
  const relay = await outbox.relayOutbox(node, db, { pollMs: 20, log: () => undefined })
  const { id } = await transact(tx => outbox.enqueue(tx, { name, payload: 'committed' }))
  await transact(tx => outbox.enqueue(tx, { name, payload: 'rolled back' }), 'rollback')
  const two = await transact(tx =>
    outbox.enqueue(tx, [
      { name, payload: 2 },
      { name, payload: 3, after: '1h' },
    ]),
  )
  fits(two, [{ id: aText }, { id: aText }])
  await until(() => got.length >= 2, 'what is committed runs')
  fits(await node.runs(id), [{ state: oneOf('running', 'completed') }])
  fits(await node.task(two[1].id), { payload: 3 })
  await until(async () => (await query('select id from carillon_outbox')).length === 0, 'the rows go')
  same(got.sort(), [2, 'committed'])
  await fails(async () => transact(tx => outbox.enqueue(tx, { name, every: 5 }), 'rollback'), 'INVALID')
  await fails(async () => transact(tx => outbox.enqueue(tx, { id: 'mine', name }), 'rollback'), {
    code: 'INVALID',
    field: 'id',
  })
  await relay.close()
}

group('guards and the outbox: SQLite', async () => {
  const file = join(scratch, 'shop.db')
  const [db, own] = [new DatabaseSync(file), new DatabaseSync(file)]
  const transact = async (act, end = 'commit') => {
    db.exec('begin immediate')
    try {
      return await act(db)
    } finally {
      db.exec(end)
    }
  }
  await guardsAndOutbox({ db: own, within: transact, query: text => own.prepare(text).all() })
  await fails(() => guard.once(db, fenced(9)), 'INVALID')
  await fails(() => guard.latest(db, { ...fenced(9), fence: undefined }), 'INVALID')
})

group('guards and the outbox: PostgreSQL', async () => {
  await starting
  if (servers.postgres === undefined) return leaveOut('guards and the outbox with pg', 'PostgreSQL')
  const pool = new (require('pg').Pool)({ connectionString: servers.postgres.database() })
  pool.on('error', () => undefined)
  const transact = async (act, end = 'commit') => {
    const client = await pool.connect()
    await client.query('begin')
    try {
      return await act(client)
    } finally {
      await client.query(end)
      client.release()
    }
  }
  await guardsAndOutbox({ db: pool, within: transact, query: async text => (await pool.query(text)).rows })
})

group('guards and the outbox: MySQL', async () => {
  await starting
  if (servers.maria === undefined) return leaveOut('guards and the outbox with mysql2', 'MariaDB')
  const mysql = require('mysql2/promise')
  const first = await mysql.createConnection(servers.maria.url)
  await first.query('create database shop')
  await first.end()
  const pool = mysql.createPool(`${servers.maria.url}shop`)
  const transact = async (act, end = 'commit') => {
    const connection = await pool.getConnection()
    await connection.query('begin')
    try {
      return await act(connection)
    } finally {
      await connection.query(end)
      connection.release()
    }
  }
  await guardsAndOutbox({ db: pool, within: transact, query: async text => (await pool.query(text))[0] })
})

group('guards: over HTTP, and in any other store', async () => {
  const run = { ...fenced(7), signal: new AbortController().signal }
  const bank = await serve((_, n) => (n === 1 ? [503, '', { 'retry-after': '0' }] : [200, { n }]))
  const post = { method: 'POST', body: '{"sum":7}' }
  const answer = await guard.fetchOnce(run, `${bank.url}/charges`, post)
  same([answer.status, await answer.json()], [200, { n: 2 }])
  for (const { headers, body } of bank.requests)
    same([headers['idempotency-key'], headers['fencing-token'], body], ['order@7', '0007', post.body])
  await guard.fetchOnce(run, bank.url, { ...post, name: 'mail', headers: { 'x-a': 'b' } })
  fits(bank.requests[2].headers, { 'idempotency-key': 'order@7+mail', 'x-a': 'b' })
  await fails(() => guard.fetchOnce(run, bank.url, { ...post, body: 'another' }), {
    code: 'INVALID',
    field: 'name',
  })

  let kept
  const cell = {
    read: () => kept,
    write: (value, fence, version) => {
      if (kept?.version !== version) return false
      kept = { value, fence, version: (version ?? 0) + 1 }
      return true
    },
  }
  const add = (stock = 0, isOurs) => (isOurs ? stock : stock + 5)
  const answers = []
  for (const n of [2, 2, 1, 3]) answers.push(await guard.compareAndSet(fenced(n), cell, add))
  same([answers, kept.value], [[true, true, false, true], 10])
  await fails(() => guard.compareAndSet(fenced(4, 'other'), cell, add), 'CONFLICT')
})

// ------------------------------------------------------------------------------------------------------ over HTTP

group('createHttpClient: the calls of a node', async () => {
  const { url, token } = node.http
  const client = createHttpClient({
    url: [`http://${await freeAddress()}`, url],
    token,
    timeoutMs: 30_000,
    repeatMs: 40_000,
  })
  await client.ready()
  const task = await client.schedule({ id: 'far-away', name: 'echo', payload: { a: 1 }, tags: ['http'] })
  fits(task, { id: 'far-away', name: 'echo', status: 'created', copies: 1 })
  same(await task.result(), { a: 1 })
  const [one, two] = await client.schedule([
    { name: 'echo', payload: 1 },
    { id: 'http:2', name: 'echo', every: '1h', start: FAR },
  ])
  same([await one.result(), two.status], [1, 'created'])
  fits(await client.runs('far-away'), [{ state: 'completed' }])
  fits(await Array.fromAsync(client.runs({ task: 'far-away' })), listOf({ task: 'far-away' }))
  fits(await client.task('http:2'), { id: 'http:2', nextAt: FAR })
  same(await client.task('nobody'), null)
  same((await Array.fromAsync(client.tasks({ name: 'echo', key: 'none' }))).length, 0)
  await client.pause('http:2')
  same(
    [await client.resume('http:2'), await client.cancel('http:2'), await client.cancel('http:2')],
    [true, true, false],
  )
  await client.schedule({ id: 'http:waits', name: 'order', payload: { items: [] } })
  fits(await client.send('http:waits', 'early', 5), /^http:waits@/)
  fits(await client.explain('http:waits'), { task: 'http:waits', verdict: oneOf('waiting', 'running') })
  const events = client.watch({ name: 'watched', types: ['scheduled'] })
  const first = events.next()
  const event = await until(async () => {
    await node.schedule({ name: 'watched', after: '1h' })
    return Promise.race([first, sleep(500)])
  }, 'an event comes')
  fits(event, { done: false, value: { type: 'scheduled', name: 'watched' } })
  await events.return()
  same((await client.preview({ every: '1h' }, 3)).length, 3)
  fits(await client.status(), { store: aText })
  fits(await client.logs('far-away'), [])
  fits(
    await client.trigger('kept').catch(error => error.code),
    value => value === 'NOT_FOUND' || /@/.test(value),
  )
  await fails(() => client.schedule({ name: 'echo', every: -1 }), { code: 'INVALID', field: 'every' })
  await fails(() => client.schedule({ name: 'echo', payload: new Map() }), {
    code: 'INVALID',
    field: 'payload',
  })
  await fails(() => client.ring(), 'CONFLICT')
  await fails(() => createHttpClient({ url, token: 'nonsense' }).status(), 'UNAUTHORIZED')
  await fails(() => createHttpClient({ url: 'nowhere', token }), { code: 'INVALID', field: 'url' })
  await client.cancel('http:waits')
})

group('whoever changes something over HTTP is told by name', async () => {
  const call = (path, body, bearer = node.http.token) =>
    fetch(`${node.http.url}/v1/${path}`, {
      method: 'POST',
      headers: { authorization: `Bearer ${bearer}`, 'content-type': 'application/json' },
      body: JSON.stringify(body),
    }).then(answer => answer.json())
  const { key } = await call('keys', { name: 'ci', role: 'worker' })
  await call('tasks', { id: 'by:ci', name: 'echo', after: '1h' }, key)
  const event = await until(() => told.find(({ by }) => by === 'ci'), 'it is told')
  fits(event, { type: 'changed', by: 'ci', call: 'schedule', id: 'by:ci' })
})

// ------------------------------------------------------------------------------------------------- databases as stores

async function aStore(store, kind) {
  const options = {
    store,
    handlers,
    http: { listen: await freeAddress(), token: 'a-token-of-my-own' },
    log: false,
  }
  let one = await createNode(options)
  fits(await one.status(), { durable: true, freeBytes: null, mesh: null })
  const [task] = await one.schedule([
    { id: 'later', name: 'echo', payload: 'Grüße 🙂', at: FAR },
    { id: 'asleep', name: 'order', payload: { items: [] } },
    { id: 'strict', name: 'echo', guarantee: 'exactly-once', payload: 1 },
  ])
  same(task.status, 'created')
  await runOf('asleep', waiting, one)
  await runOf('strict', undefined, one)
  await fails(() => createNode({ store }), 'STORE_LOCKED')
  const { store: id } = await one.status()
  await one.close({ graceMs: 0 })
  one = await createNode(options)
  fits(await one.status(), { store: id, boot: 2 })
  fits(await one.task('later'), { payload: 'Grüße 🙂', nextAt: FAR })
  fits(await one.runs('strict'), [{ state: 'completed', result: 1 }])
  fits(await Array.fromAsync(one.runs({ task: 'strict' })), [{ state: 'completed' }])
  fits(await one.runs('asleep'), [{ state: 'waiting', steps: steps => steps[0].name === 'charge' }])
  await one.close({ graceMs: 0 })
  await fails(() => createNode({ store, dataDir: join(scratch, `both-${kind}`) }), 'INVALID')
}

/** On a busy machine an acknowledgement may come too late. The same request again is carried out once, and tells. */
async function firm(call, options = { requestId: randomUUID() }) {
  for (;;) {
    try {
      return await call(options)
    } catch (error) {
      if (!['NOT_DURABLE', 'NOT_OWNER', 'STORE_UNREACHABLE'].includes(error.code)) throw error
    }
  }
}

/** Nodes of one database find each other there. */
async function meshOfStore(store, listen) {
  const open = () => createNode({ store, listen, network: 'local', handlers, log: false })
  const [a, b] = [await open(), await open()]
  const { mesh } = await until(async () => {
    const view = await a.status()
    return view.mesh.stores.filter(({ state }) => state === 'live').length === 2 && view
  }, 'both are live')
  fits(mesh, { ready: true, isKeptOnce: true, quorum: 1 })
  const four = [1, 2, 3, 4].map(payload => ({ id: `both:${payload}`, name: 'echo', payload }))
  const tasks = await firm(once => a.schedule(four, once))
  same(await Promise.all(tasks.map(task => task.result())), [1, 2, 3, 4])
  fits(await firm(() => b.runs('both:3')), [{ state: 'completed', result: 3 }])
  await Promise.all([a, b].map(each => each.close({ graceMs: 0 })))
}

group('a PostgreSQL database as store', async () => {
  await starting
  if (servers.postgres === undefined) return leaveOut('stores in PostgreSQL', 'PostgreSQL')
  await aStore(servers.postgres.database(), 'postgres')
  await fails(() => createNode({ store: servers.postgres.url('no_such') }), {
    message: message => !message.includes('undefined'),
  })
})

group('a Redis server as store', async () => {
  await starting
  if (servers.redis === undefined) return leaveOut('stores in Redis', 'Redis')
  await aStore(`${servers.redis.url}/1`, 'redis')
})

group('a mesh of one database: by TCP', async () => {
  await starting
  if (servers.postgres !== undefined) await meshOfStore(servers.postgres.database(), '127.0.0.1:0')
})

group('a mesh of one database: through it alone', async () => {
  await starting
  if (servers.redis !== undefined) await meshOfStore(`${servers.redis.url}/2`, 'database')
})

group('wrong addresses of stores', async () => {
  for (const store of ['mysql://a/b', 'nonsense']) await fails(() => createNode({ store }), 'INVALID', store)
  await fails(() => createNode({ listen: 'database' }), 'INVALID')
})

// ------------------------------------------------------------------------------------------------------ a mesh of three

nextStage()

const addresses = [await freeAddress(), await freeAddress(), await freeAddress()]
const mesh = { name: 'new', secret: 'what only these nodes know' }
let founding
const founded = () => {
  founding ??= found()
  return founding
}
async function found() {
  const nodes = await Promise.all(
    addresses.map((listen, i) =>
      createNode({
        listen,
        join: addresses.filter(each => each !== listen),
        mesh: { ...mesh, expect: 3 },
        network: 'local',
        dataDir: join(scratch, `mesh-${i}`),
        http: { listen: `127.0.0.1:0`, url: `http://node-${i}.example:7410` },
        handlers: { ...handlers, [`only${i}`]: () => i },
        labels: [`l${i}`],
        log: false,
      }),
    ),
  )
  await Promise.all(nodes.map(each => each.ready({ signal: AbortSignal.timeout(120_000) })))
  for (const each of nodes)
    await until(async () => {
      const { stores, ranges } = (await each.status()).mesh
      return stores.length === 3 && ranges.belowReplicas + ranges.unsure === 0
    }, 'three have all ranges')
  return nodes
}

group('a mesh: events, history and reasons from any node', async () => {
  const [a, b, c] = await founded()
  const events = b.watch({ name: 'only2' })
  const all = c.watch({ types: ['member'] })
  const types = new Set()
  const reading = (async () => {
    for await (const { type } of events) {
      types.add(type)
      if (types.has('start') && types.has('run')) break
    }
  })()
  // A node tells of what comes once it knows that somebody watches.
  await until(async () => {
    await firm(once => a.schedule({ name: 'only2' }, once))
    return Promise.race([reading.then(() => true), sleep(500)])
  }, 'it is told elsewhere')
  await all.return()
  const strict = { id: 'm:strict', name: 'only2', guarantee: 'exactly-once' }
  const task = await firm(once => b.schedule(strict, once))
  same(await task.result(), 2)
  for (const each of [a, b, c]) {
    const listed = () => firm(() => Array.fromAsync(each.runs({ task: 'm:strict' })))
    await until(async () => (await listed()).length === 1, 'each knows it')
    fits(await firm(() => each.explain('m:strict')), {
      verdict: 'ran',
      owner: aText,
      attempts: [{ end: 'completed' }],
    })
  }
  const { mesh: seen } = await a.status()
  fits(seen, {
    ...{ ready: true, missing: null, strict: { voters: listOf(aText), leader: orNull(aText), missed: [] } },
    stores: listOf({
      told: { version: aText, startedAt: anInstant, queued: aCount, running: aCount, copying: aCount },
    }),
  })
  same(seen.strict.voters.length, 3)
  fits(await a.ring(), { owners: owners => owners.length === 256 && owners.every(each => each < 3) })
  await fails(() => a.recover({ acceptDuplicates: true }), 'CONFLICT')
  await fails(() => a.recover({}), 'INVALID')
})

group('a mesh: limits, alerts, labels and broadcasts are of all', async () => {
  const [a, b, c] = await founded()
  let [running, most, runs] = [0, 0, 0]
  for (const each of [a, b, c])
    each.handle(
      'few',
      async () => {
        most = Math.max(most, ++running)
        await sleep(50)
        running--
        runs++
      },
      { limit: { concurrency: 2 }, broadcast: true },
    )
  await until(
    async () => (await b.status()).limits.some(({ name }) => name === 'few'),
    'each knows the limit',
  )
  const twelve = Array.from({ length: 12 }, () => ({ name: 'few' }))
  const tasks = await firm(once => a.schedule(twelve, once))
  await Promise.all(tasks.map(task => task.result()))
  same([runs, most <= 2], [12, true], 'all have run, at most two at a time')
  const labelled = await firm(once =>
    a.schedule(
      [0, 1, 2].map(i => ({ name: 'echo', label: `l${i}`, payload: i })),
      once,
    ),
  )
  same(await Promise.all(labelled.map(task => task.result())), [0, 1, 2])
  const each = await until(async () => {
    const made = await firm(once => b.broadcast({ name: 'few' }, once))
    return made.length === 3 && made
  }, 'all three are known')
  await Promise.all(each.map(task => task.result()))
  const url = `http://${await freeAddress()}`
  await firm(() => b.alerts.set('ops', { url, on: ['dead'], dead: 1000 }))
  fits(await c.alerts.list(), [{ name: 'ops', on: ['dead'] }])
  same(await firm(() => a.alerts.remove('ops')), true)
})

group('a mesh: what clients have of it', async () => {
  await founded()
  const client = await createClient({
    ...{ join: addresses, mesh, labels: ['client'], capture: 'console', waitMs: 60_000 },
    ...{
      limits: { lent: { concurrency: 1 } },
      handlers: { lent: async run => run.step('s', () => run.payload) },
    },
  })
  await client.ready()
  const lent = { id: 'lent', name: 'lent', label: 'client', payload: 5 }
  same(await (await firm(once => client.schedule(lent, once))).result(), 5)
  const listed = () => firm(() => Array.fromAsync(client.runs({ name: 'lent' })))
  await until(async () => (await listed()).length === 1, 'it is in the history')
  fits(await firm(() => client.explain('lent')), { verdict: 'ran' })
  await firm(once => client.schedule({ id: 'm:waits', name: 'order', payload: { items: [] } }, once))
  fits(await firm(once => client.send('m:waits', 'early', 1, once)), /^m:waits@/)
  fits(await client.alerts.list(), listOf({ name: aText }))
  const events = client.watch({ name: 'echo', types: ['run'] })
  const first = events.next()
  await until(async () => {
    await firm(once => client.schedule({ name: 'echo' }, once))
    return Promise.race([first, sleep(500)])
  }, 'an event comes')
  await events.return()
  await client.close()
})

group('a mesh that one node owns', async () => {
  const [first, second] = [await freeAddress(), await freeAddress()]
  const open = (listen, more) =>
    createNode({
      listen,
      mesh: { secret: mesh.secret, ownership: 'single' },
      network: 'local',
      log: false,
      ...more,
    })
  const a = await open(first)
  const b = await open(second, { join: [first] })
  const { nodes, ranges } = await until(async () => {
    const ring = await b.ring()
    return ring.nodes.length === 2 && ring.unowned === 0 && ring
  }, 'both are in')
  same(
    nodes.map(({ owned }) => owned).sort((x, y) => x - y),
    [0, ranges],
  )
  await b.close()
  await a.close()
})

nextStage()

group('a mesh: strict tasks and messages outlast a node', async () => {
  const [a, b, c] = await founded()
  const strict = { id: 'm:go-on', name: 'waits', guarantee: 'exactly-once', payload: 1 }
  const task = await firm(once => a.schedule(strict, once))
  await runOf('m:go-on', waiting, a)
  const { owner } = await firm(() => a.explain('m:go-on'))
  const nodes = [a, b, c]
  const ids = await Promise.all(nodes.map(async each => (await each.status()).store))
  const { mesh: seen } = await a.status()
  const owning = seen.stores.find(({ node: id }) => id === owner).store
  await nodes[ids.indexOf(owning)].close({ graceMs: 0 })
  const left = nodes.filter((_, i) => ids[i] !== owning)
  await firm(once => left[0].send('m:go-on', 'go', 'on', once))
  fits(await runOf('m:go-on', run => run.state === 'completed', left[1]), {
    result: { before: 'faxed', message: 'on' },
  })
  ok(task.copies >= 2, 'it was kept by two')
  await Promise.all(left.map(each => each.close({ graceMs: 0 })))
})

group('the node closes', async () => {
  await node.close({ graceMs: 0 })
  same(node.http, undefined, 'its API')
  ok((await stat(join(scratch, 'data/db'))).isDirectory(), 'its data stays')
})

await judge({ atOnce: 8 })
