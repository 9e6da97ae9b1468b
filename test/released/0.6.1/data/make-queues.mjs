/** Writes the state of queues.mjs. make.mjs calls these functions in order. */

import { AGES } from '../../shared/contents.mjs'
import { load, same, until } from '../../shared/kit.mjs'
import {
  ASKED,
  BROADCAST,
  BULK_RATE,
  backlogOf,
  EVERY_HOST,
  INBOX,
  LATE_REMINDER,
  LETTERS,
  REDRIVEN,
  REMINDERS,
  requestsOf,
  SOME_HOSTS,
  sagasOf,
} from '../../shared/queues.mjs'

const rowOf = (node, name) =>
  until(
    async () => (await node.queues()).find(row => row.name === name && !row.partial),
    'the counts are complete',
  )
/** These tasks of the backlog are written after the flush, so they are only in the journal. */
const UNFLUSHED = 30

/** A call in a mesh may need a retry, so it has a `requestId`. Otherwise the tasks get ordinary generated IDs. */
const enqueue = ({ nodes, kind, change }, tasks) =>
  kind === 'mesh' ? change('schedule', tasks) : nodes[0].schedule(tasks)

export async function writeBeforeFlush(context) {
  const { nodes, kind, change, runOf } = context
  const [node] = nodes
  await change('schedule', [
    ...LETTERS.slice(0, 8),
    ...REDRIVEN,
    ...REMINDERS,
    ...ASKED,
    EVERY_HOST,
    SOME_HOSTS,
    ...sagasOf('waits'),
  ])
  for (const { id } of sagasOf('waits')) await runOf(id, run => run.state === 'waiting')
  await change('trigger', EVERY_HOST.id)
  await runOf(EVERY_HOST.id, run => run.state === 'completed')
  const [broadcast] = await node.broadcast(BROADCAST)
  for (const id of ['quota:1', 'quota:2']) await (await change('schedule', { id, name: 'quota' })).result()

  const skipped = Math.ceil(Date.now() / 1000) * 1000 + 15_000
  await change('schedule', {
    id: 'skips:past',
    name: 'echo',
    every: '1000 weeks',
    start: skipped,
    keep: AGES,
  })
  await change('skip', 'skips:past', undefined)

  for (const each of nodes) each.handle('backlog', () => process.exit(1))
  await node.pauseQueue('backlog')
  await node.pauseQueue('backlog', { tenant: 'paused' })
  await node.pauseQueue('remind', { for: '30 days' })
  await node.pauseQueue('letter')
  await node.resumeQueue('letter')
  await node.setLimit('redrive', { concurrency: 2 })
  await node.setLimit('letter', { concurrency: 3, for: '30 days' })
  await node.setLimit('letter', { concurrency: 1, tenant: 't1' })
  const tasks = backlogOf(kind).slice(0, -UNFLUSHED)
  for (let from = 0; from < tasks.length; from += 20) await enqueue(context, tasks.slice(from, from + 20))
  return { broadcast: broadcast.id, skipped }
}

export async function writeBeforeFreeze(context) {
  const { nodes, kind, end, change, runOf, done } = context
  const [node] = nodes
  await enqueue(context, backlogOf(kind).slice(-UNFLUSHED))
  await change('schedule', { id: 'queued:paused', name: 'unhandled', keep: AGES })
  await change('pause', 'queued:paused')
  const sagas = sagasOf('fails', 'cancelled', ...(end === 'killed' ? ['hangs'] : []))
  await change('schedule', [...LETTERS.slice(8), ...sagas])
  for (const { id } of sagasOf('cancelled')) {
    await runOf(id, run => run.state === 'waiting')
    await change('cancel', id)
  }
  for (const { id } of sagas) await until(() => done.includes(`${id} undo car 7`), `${id} is half undone`)
  for (const { id } of [...LETTERS, ...sagasOf('fails')]) await runOf(id, run => run.state === 'failed')
  await until(async () => (await rowOf(node, 'saga')).retrying >= 2, 'the rollbacks wait for a retry')
  same((await rowOf(node, 'redrive')).dead, REDRIVEN.length, 'the dead letters')
  same((await rowOf(node, 'backlog')).queued, backlogOf(kind).length, 'the backlog')
}

/** Operations end, and request IDs expire, within a minute. */
export async function writeLast({ nodes: [node], change }) {
  const cancel = await node.bulk.start('cancel', { name: 'remind', tenant: 'gone' }, { rate: BULK_RATE })
  const retry = await node.bulk.start(
    'retry',
    { name: 'redrive', state: 'dead' },
    { rate: BULK_RATE, merge: { fixed: true } },
  )
  for (const { id } of [cancel, retry])
    await until(async () => (await node.bulk.get(id)).changed >= 15, 'the operation is under way')
  await change('schedule', LATE_REMINDER)

  const responses = {}
  for (const [name, call] of Object.entries(requestsOf(node))) {
    responses[name] = await call()
    if (name === 'schedule') await node.cancel(responses.schedule)
    if (name === 'pause') await node.resume('asked')
    if (name === 'cancel') await node.schedule(ASKED[1])
  }
  return {
    bulk: { cancel: cancel.id, retry: retry.id },
    responses,
    pauses: (await node.status()).pausedQueues,
  }
}

/** Call this when no node runs. Returns the IDs that the client was given. */
export async function writeInbox(store) {
  const client = await (await load()).createClient({ store, log: false })
  const ids = []
  for (const tasks of INBOX) ids.push(...(await client.schedule(tasks)).map(({ id }) => id))
  await client.close()
  return ids
}
