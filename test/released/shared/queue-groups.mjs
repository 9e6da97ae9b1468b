/** The groups for the state in queues.mjs. A release's data.mjs adds them to its own. */

import { join } from 'node:path'
import { FAR, hashOf } from './contents.mjs'
import { carillon, fits, group, load, same, scratch, sleep, TOKEN, until } from './kit.mjs'
import {
  BROADCAST,
  BULK_RATE,
  backlogOf,
  EVERY_HOST,
  handleQueues,
  hostOf,
  INBOX,
  LATE_REMINDER,
  LETTERS,
  REDRIVEN,
  REMINDERS,
  requestsOf,
  SOME_HOSTS,
  sagasOf,
} from './queues.mjs'
import { query, readViews } from './views.mjs'

const idsOf = tasks => tasks.map(({ id }) => id).sort()

async function rowOf(node, name) {
  const rows = await until(() => node.queues().then(all => !all.partial && all), 'the counts are complete')
  return rows.find(row => row.name === name)
}

/** These groups come first, while no handler is registered. */
export function groupsBeforeDeploy({ nodes, node, kind, source, isSoon, expected, tasksOf }) {
  if (source === 'store' && isSoon)
    group('repeated calls get their first response, and change nothing', async () => {
      if (Date.now() > expected.stoppedAt + 50_000)
        throw new Error('the nodes took so long to start that the request IDs have expired')
      for (const [name, call] of Object.entries(requestsOf(node)))
        same(await call(), expected.responses[name], name)
      const states = (await tasksOf({ name: 'asked' })).map(({ id, state }) => `${id} ${state}`)
      same(states.sort(), ['asked scheduled', 'asked:again scheduled'], 'the tasks')
      same(idsOf(await node.runs('asked')), [expected.responses.trigger], 'the triggered runs')
    })

  group('the backlog and the dead letters are counted', async () => {
    fits(
      await rowOf(node, 'backlog'),
      { queued: backlogOf(kind).length, scheduled: 0, running: 0 },
      'backlog',
    )
    if (source === 'export' || !isSoon) return
    fits(await rowOf(node, 'letter'), { dead: LETTERS.length, queued: 0 }, 'letter')
    same(idsOf(await tasksOf({ name: 'letter', state: 'dead' })), idsOf(LETTERS), 'the dead letters')
    same(
      await node.bulk.count('retry', { failure: expected.failure }),
      LETTERS.length,
      'the size of the failure group',
    )
  })

  if (source === 'store')
    group('queue pauses last until they expire', async () => {
      const sorted = pauses =>
        pauses.toSorted(
          (a, b) => a.since - b.since || `${a.name} ${a.tenant}`.localeCompare(`${b.name} ${b.tenant}`),
        )
      const wanted = sorted(expected.pauses.filter(pause => isSoon || !pause.until))
      for (const each of nodes) fits(sorted((await each.status()).pausedQueues ?? []), wanted, 'the pauses')
    })

  if (kind === 'one' && source === 'store')
    group("a new backup keeps a finished run's steps", async () => {
      const { createNode } = await load()
      const file = join(scratch, 'new.carillon')
      const other = await createNode({
        store: 'memory',
        http: { listen: '127.0.0.1:0', token: TOKEN },
        log: false,
      })
      await carillon(['backup', file], node.http.url)
      await carillon(['restore', file, '--yes'], other.http.url)
      const runs = await other.runs(EVERY_HOST.id).finally(() => other.close())
      fits(runs, expected.answers.runs[EVERY_HOST.id], 'the restored runs')
    })

  if (kind === 'postgres')
    group("the SQL views keep their columns, their rows and the user's objects", async () => {
      const sql = text => query(process.env.STORE, text)
      const syncedAt = async () => (await sql('select synced_at from carillon.sql_status'))[0].synced_at
      await node.schedule({ id: 'asked:sql', name: 'asked', at: FAR })
      await until(
        async () => (await sql(`select from carillon.tasks where id = 'asked:sql'`)).length === 1,
        'a new task appears',
      )
      await until(syncedAt, 'the views are current')
      const found = await readViews(process.env.STORE)
      const { columns, dead, ...rows } = expected.views
      same(
        columns.filter(each => !found.columns.includes(each)),
        [],
        'the missing columns',
      )
      // Dead letters expire after 30 days.
      const tasks = rows.tasks.filter(({ state }) => state !== 'dead')
      fits(found, isSoon ? { ...rows, dead } : { ...rows, tasks }, 'views')
      const own = await sql(`select message from dead_letters where id = 'letter:3'`)
      if (isSoon) same(own, [{ message: 'no address for 3' }], "the user's view")
      const objects = `select has_table_privilege('pg_monitor', 'carillon.tasks', 'select') as tasks,
        has_table_privilege('pg_monitor', 'carillon.runs', 'select') as runs, to_regclass('carillon.own_index') is not null as index`
      same(await sql(objects), [{ tasks: true, runs: true, index: true }], "the user's grants and index")
    })
}

/** These groups come last, after the freeze has ended. */
export function groupsAfterThaw(
  { nodes, node, kind, end, source, isSoon, expected, tasksOf, resultOf, done },
  { unorderedLabel } = {},
) {
  const doneBy = prefix => done.filter(step => step.startsWith(prefix)).map(step => step.slice(prefix.length))

  group('sagas finish their rollbacks, and repeat no step', async () => {
    for (const [i, each] of nodes.entries()) handleQueues(each, hostOf(i), 'last', step => done.push(step))
    for (const { id } of sagasOf('waits')) await node.send(id, 'go')
    for (const { id, payload } of sagasOf(
      'waits',
      'fails',
      'cancelled',
      ...(end === 'killed' ? ['hangs'] : []),
    )) {
      await until(() => done.includes(`${id} undo car 7`), `${id} is rolled back`)
      same(doneBy(`${id} `), payload === 'waits' ? ['undo room 7', 'undo car 7'] : ['undo car 7'], id)
    }
  })

  if (kind === 'postgres')
    group('tasks that were stored while no node ran are picked up, once', async () => {
      const [later, ...due] = INBOX.flat().map((task, i) => ({ ...task, id: expected.inbox[i] }))
      await until(() => doneBy('inbox ').length >= due.length, 'the tasks run')
      const { at, priority, tags, ...fields } = later
      fits(
        await node.task(later.id),
        { ...fields, nextAt: at, policy: { priority, tags } },
        'the delayed task',
      )
      same(
        doneBy('inbox ').sort().map(hashOf),
        due
          .map(({ id, payload }) => `${id} ${payload}`)
          .sort()
          .map(hashOf),
        'the runs',
      )
    })

  if (source === 'store')
    group('concurrency changes last until they expire', async () => {
      const wanted = [...(isSoon ? ['letter all 3'] : []), 'letter t1 1', 'redrive all 2'].join(', ')
      const textOf = ({ name, tenant, concurrency }) =>
        concurrency ? [`${name} ${tenant ?? 'all'} ${concurrency}`] : []
      for (const each of nodes)
        await until(
          async () => (await each.status()).limits.flatMap(textOf).sort().join(', ') === wanted,
          wanted,
          60_000,
        )
    })

  if (source === 'store')
    group('half-finished bulk operations complete, and change each task once', async () => {
      for (const [action, id] of Object.entries(expected.bulk)) {
        const view = await until(
          () => node.bulk.get(id).then(each => each.endedAt !== null && each),
          `the bulk ${action} ends`,
        )
        fits(view, { action, state: 'completed', rate: BULK_RATE, total: 60, rejected: 0 }, action)
        same(view.endedAt > expected.stoppedAt, true, 'whether it ended after the restart')
        // The remaining dead letters expire after 30 days.
        if (isSoon || action === 'cancel') same(view.changed, 60, `the changes of the bulk ${action}`)
      }
      same(
        idsOf(await tasksOf({ name: 'remind' })),
        idsOf([...REMINDERS.slice(60), LATE_REMINDER]),
        'the remaining tasks',
      )
      if (!isSoon) return
      await until(
        () => rowOf(node, 'redrive').then(row => row.queued + row.running === 0),
        'the retried runs end',
      )
      same(
        doneBy('redrive:').sort(),
        REDRIVEN.map((_, n) => `${n} {"n":${n},"fixed":true}`).sort(),
        'the retried runs',
      )
      same(
        idsOf(await tasksOf({ name: 'redrive', state: 'dead' })),
        ['redrive:7'],
        'the tasks that failed again',
      )
    })

  if (source !== 'export' && isSoon)
    group('dead letters wait for a retry', async () => {
      for (const id of ['letter:2', 'letter:11'])
        same((await node.result(await node.retry(id))).state, 'completed', id)
      same(doneBy('letter:'), ['2 {"n":2}', '11 {"n":11}'], 'the runs')
      fits(await rowOf(node, 'letter'), { dead: LETTERS.length - 2 }, 'the counts')
    })

  group("on: 'all' continues its open run, and a repeated broadcast() adds no task", async () => {
    const hostsOf = ({ hosts }) =>
      hosts
        .filter(({ state }) => state === 'completed')
        .map(({ result }) => result)
        .sort()
    const namesOf = length => Array.from({ length }, (_, i) => hostOf(i))
    const child = (await tasksOf({ name: 'host' })).find(({ id }) => id.startsWith(`${SOME_HOSTS.id}@`))
    await node.send(child.id, 'go')
    same(
      hostsOf(await resultOf(SOME_HOSTS.id)),
      namesOf(['mesh', 'postgres'].includes(kind) ? 3 : 1),
      'the hosts of the open run',
    )
    same(doneBy(`${SOME_HOSTS.payload} cleans `), [], 'the hosts that ran again')
    fits(await node.schedule(EVERY_HOST), { status: 'exists' }, 'the schedule')
    fits(await node.broadcast(BROADCAST), [{ id: expected.broadcast, status: 'exists' }], 'the broadcast')
    // A restored run would wait for the absent hosts.
    if (source === 'backup') return
    for (const id of [EVERY_HOST.id, expected.broadcast])
      same(
        hostsOf((await node.result(await node.trigger(id))).result),
        namesOf(nodes.length),
        `the hosts of ${id}`,
      )
    same(doneBy('all cleans ').sort(), namesOf(nodes.length), 'the hosts that ran')
  })

  group('a backfill omits a past skip', async () => {
    const count = async () => {
      const period = { since: expected.skipped - 1000, until: expected.skipped + 1000, dryRun: true }
      return (await node.backfill('skips:past', period)).instants.length
    }
    same(await count(), 0, 'the occurrences')
    await node.skip('skips:past', expected.skipped, { undo: true })
    same(await count(), 1, 'the occurrences without the skip')
  })

  group('a paused one-off task waits, and a long rate keeps its count', async () => {
    node.handle('unhandled', run => void done.push(run.taskId))
    await node.schedule(['quota:3', 'quota:4', 'quota:5'].map(id => ({ id, name: 'quota' })))
    const allowed = source === 'store' && isSoon ? 1 : 3
    await until(() => doneBy('quota:').length >= allowed, 'the rest of the rate is used')
    await sleep(1000)
    same(doneBy('quota:').length, allowed, 'the runs within the rate')
    same(doneBy('queued:paused'), [], 'the runs of the paused task')
    await node.resume('queued:paused')
    await resultOf('queued:paused')
  })

  group('the backlog stays paused, and then runs whole, by priority, tenant and order', async () => {
    // Backups and exports omit pauses.
    if (source !== 'store')
      for (const options of [{}, { tenant: 'paused' }]) await node.pauseQueue('backlog', options)
    const wanted = backlogOf(kind)
    const fingerprintOf = ({ payload, tenant }) =>
      `${payload.label} ${payload.n} ${tenant ?? '-'} ${hashOf(JSON.stringify(payload))}`
    const ran = []
    const backlog = run =>
      void ran.push({ label: run.payload.label, n: run.payload.n, fingerprint: fingerprintOf(run) })
    node.handle('backlog', backlog, { concurrency: 1 })
    const ranOf = label => ran.filter(each => each.label === label)
    await sleep(1500)
    same(ran.length, 0, 'the runs during the pause')
    await node.resumeQueue('backlog')
    await until(() => ran.length >= wanted.length - 20, 'the backlog runs')
    same(ranOf('paused').length, 0, 'the runs of the paused tenant')
    await node.resumeQueue('backlog', { tenant: 'paused' })
    await until(
      () => rowOf(node, 'backlog').then(row => row.queued + row.running === 0),
      'the queue is empty',
    )
    fits(ran.map(each => each.fingerprint).sort(), wanted.map(fingerprintOf).sort(), 'the runs')

    for (const label of ['fifo', 'strict fifo'].filter(each => each !== unorderedLabel))
      same(
        ranOf(label).map(({ n }) => n),
        ranOf(label).map((_, n) => n),
        `the order of ${label}`,
      )
    // The exact order is not promised, so this compares the middle runs.
    const middleOf = label => ran.indexOf(ranOf(label)[ranOf(label).length / 2])
    for (const [early, late] of [
      ['high', 'small'],
      ['small', 'big'],
      ['small', 'low'],
    ])
      same(
        middleOf(early) < middleOf(late),
        true,
        `whether ${early} (${middleOf(early)}) starts before ${late} (${middleOf(late)})`,
      )
  })
}
