/** The state that 0.5.0 added: its tasks and its handlers. make-queues.mjs writes the state, and queue-groups.mjs checks it. */

import { AGES, FAR } from './contents.mjs'

const times = (length, make) => Array.from({ length }, (_, i) => make(i))

/** The smallest memory budget. */
export const MAX_MEMORY = '32MiB'
export const hostOf = i => `host-${i + 1}`

/**
 * The due tasks of the paused queue `backlog`, in the order of their creation. The last tasks must not start last.
 * The payloads total 35 MB, or 14 MB in a mesh, whose members hold 4 MiB of tasks with this budget.
 * Encrypted data does not compress, so that archive has a short backlog without padding.
 */
export function backlogOf(kind) {
  const [big, padding] = { encrypted: [100, 0], mesh: [200, 35_000] }[kind] ?? [800, 35_000]
  const part = (label, length, options) =>
    times(length, n => ({
      name: 'backlog',
      payload: { label, n, padding: '.'.repeat(padding), end: n },
      ...options,
    }))
  return [
    ...part('low', 40, { priority: -10 }),
    ...part('big', big, { tenant: 'big' }),
    ...part('fifo', 60, { tenant: 'order ü', inOrder: true }),
    ...part('strict fifo', 20, { tenant: 'ledger', inOrder: true, guarantee: 'exactly-once' }),
    ...part('small', 20, { tenant: 'small' }),
    ...part('high', 40, { priority: 10 }),
    ...part('paused', 20, { tenant: 'paused' }),
  ]
}

/** The dead letters of `letter` stay as they are. A bulk operation is retrying those of `redrive`. */
export const LETTERS = times(12, n => ({
  id: `letter:${n}`,
  name: 'letter',
  payload: { n },
  tenant: `t${n % 2}`,
  retry: false,
}))
export const REDRIVEN = times(60, n => ({
  id: `redrive:${n}`,
  name: 'redrive',
  payload: { n },
  retry: false,
}))
/** A bulk operation is cancelling the tenant `gone`. It must spare the other tenant, and a task from after its start. */
export const REMINDERS = times(65, n => ({
  id: `remind:${n}`,
  name: 'remind',
  tenant: n < 60 ? 'gone' : 'stays',
  at: FAR,
}))
export const LATE_REMINDER = { id: 'remind:late', name: 'remind', tenant: 'gone', at: FAR }
export const BULK_RATE = '3/s'

/** A client stores these while no node runs. The second list needs several rows. */
export const INBOX = [
  [
    {
      name: 'inbox',
      payload: 'later',
      at: FAR,
      priority: 3,
      tenant: 'shop',
      tags: ['a'],
      meta: { user: 'ü' },
    },
  ],
  times(30, n => ({ name: 'inbox', payload: `${n} ${'.'.repeat(8000)}` })),
  [{ name: 'inbox', payload: 'strict', guarantee: 'exactly-once' }],
]

export const EVERY_HOST = {
  id: 'hosts',
  name: 'host',
  cron: '0 3 * * *',
  start: FAR,
  on: 'all',
  retry: 2,
  keep: AGES,
}
/** The run is complete on all hosts but the first. */
export const SOME_HOSTS = { id: 'hosts:open', name: 'host', payload: hostOf(0), on: 'all', keep: AGES }
export const BROADCAST = { name: 'everywhere', cron: '0 4 * * *', start: FAR }

/** The payload says where the saga stops. `hangs` is in an `undo` function when the node is killed. */
export const sagasOf = (...stages) =>
  stages.flatMap(payload =>
    ['at-least-once', 'exactly-once'].map(guarantee => ({
      ...{ id: `saga:${payload}:${guarantee}`, name: 'saga' },
      ...{ payload, guarantee, retry: false, keep: AGES },
    })),
  )

/** Calls with a `requestId`. Later calls undo them, so executing one again would show. */
export const requestsOf = node => ({
  schedule: async () => (await node.schedule({ name: 'asked', at: FAR }, { requestId: 'call-1' })).id,
  pause: async () => void (await node.pause('asked', { requestId: 'call-2' })),
  cancel: () => node.cancel('asked:again', { requestId: 'call-3' }),
  trigger: () => node.trigger('asked', { requestId: 'call-4' }),
})
export const ASKED = ['asked', 'asked:again'].map(id => ({
  id,
  name: 'asked',
  cron: '0 5 * * *',
  start: FAR,
}))

/** The groups in queue-groups.mjs check these tasks, instead of the general comparison. */
export const hasOwnGroup = ({ name }) =>
  ['backlog', 'redrive', 'remind', 'inbox', 'saga', 'asked'].includes(name)

/** Registers the handlers on one host. `deploy` and `did` are as for `handlersOf` in contents.mjs. */
export function handleQueues(node, host, deploy, did) {
  const isFirst = deploy === 'first'
  const letter = ({ taskId, payload }) => {
    did(`${taskId} ${JSON.stringify(payload)}`)
    if (isFirst || payload.n === 7)
      throw Object.assign(new RangeError(`no address for ${payload.n}`), { code: 'E_ADDRESS' })
  }
  node.handle('letter', letter)
  node.handle('redrive', letter)
  node.handle('inbox', run => void did(`inbox ${run.taskId} ${run.payload}`))
  node.handle('everywhere', () => host, { broadcast: true })
  node.handle('quota', run => void did(run.taskId), { limit: { rate: '3/30d' } })
  node.handle('host', async run => {
    await run.step('clean', () => void did(`${run.payload ?? 'all'} cleans ${host}`))
    if (run.payload === host) await run.waitFor('go')
    return host
  })
  node.handle('saga', async run => {
    const id = await run.step('id', () => run.taskId)
    const undo = booking => {
      did(`${id} undo ${booking}`)
      if (!isFirst || booking !== 'car 7') return
      if (run.payload === 'hangs') return new Promise(() => undefined)
      throw new Error('the rental is down')
    }
    for (const name of ['car', 'room'])
      await run.step(
        name,
        () => {
          did(`${id} book ${name}`)
          return `${name} 7`
        },
        { undo },
      )
    if (['waits', 'cancelled'].includes(run.payload)) await run.waitFor('go')
    throw new Error('the flight is sold out')
  })
}

/** Encrypted data does not compress, so only its killed directory has large values. */
export const hasShortLines = (kind, end) => kind === 'encrypted' && end === 'closed'
