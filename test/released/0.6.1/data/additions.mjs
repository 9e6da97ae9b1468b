/** The state that 0.6.0 added: deferred calls, and dead letters that have lost their key. */

import { FAR } from '../../shared/contents.mjs'
import { fits, group, load, same, until } from '../../shared/kit.mjs'
import { hasOwnGroup as hasQueueGroup } from '../../shared/queues.mjs'
import { query } from '../../shared/views.mjs'

const DAYS = ['monday', 'tuesday']

export const hasOwnGroup = task => hasQueueGroup(task) || ['deferred', 'rekeyed'].includes(task.name)

/** The second task takes the key of the first dead letter. */
export async function writeDeadLetters({ nodes: [node], change }) {
  node.handle('rekeyed', () => Promise.reject(new Error('the service is down')))
  for (const payload of DAYS) {
    const { id } = await change('schedule', { name: 'rekeyed', key: 'a', keyTtl: 0, retry: false, payload })
    same((await node.result(id)).state, 'failed', `the run for ${payload}`)
  }
}

/** A process may defer calls only after the running schedulers have confirmed the option. */
export async function enableDeferral(store) {
  const client = await (await load()).createClient({ store, log: false, defer: true })
  await client.schedule(
    ['cancelled', 'replaced'].map(id => ({ id, name: 'deferred', payload: 'old', at: FAR })),
  )
  await until(
    async () => (await query(store, 'select from carillon.entries where place = 0')).length > 0,
    'the database has the marker row',
  )
  await client.close()
}

/** Call this when no node runs. */
export async function writeDeferredCalls(store) {
  const client = await (await load()).createClient({ store, log: false, defer: true })
  const schedule = async task =>
    same((await client.schedule({ name: 'deferred', ...task })).status, 'deferred', 'the status')
  same(await client.cancel('cancelled'), 'deferred', 'the cancellation')
  await schedule({ id: 'replaced', payload: 'replaced' })
  for (const payload of ['first key', 'second key']) await schedule({ key: 'b', payload })
  for (const payload of [1, 2, 3]) await schedule({ tenant: 'a', inOrder: true, payload })
  await schedule({ id: 'deferred:nightly', cron: '0 3 * * *', start: FAR })
  await client.close()
}

export function additionGroups({ node, kind, source, isSoon, tasksOf }) {
  if (source !== 'export' && isSoon)
    group('a dead letter that has lost its key can be retried', async () => {
      node.handle('rekeyed', run => run.payload)
      const results = []
      for (const { id } of await tasksOf({ name: 'rekeyed', state: 'dead' }))
        results.push((await node.result(await node.retry(id))).result)
      same(results.sort(), DAYS, 'the results')
    })

  if (kind === 'postgres')
    group('deferred calls take effect once and in order', async () => {
      const ran = []
      node.handle('deferred', run => void ran.push(run.payload))
      const remaining = () => tasksOf({ name: 'deferred' })
      await until(async () => ran.length >= 5 && (await remaining()).length <= 1, 'the tasks have run')
      fits(await remaining(), [{ id: 'deferred:nightly' }], 'the remaining tasks')
      const ranWith = type => ran.filter(payload => typeof payload === type)
      same(ranWith('number'), [1, 2, 3], 'the `inOrder` runs')
      same(ranWith('string').sort(), ['first key', 'replaced'], 'the other runs')
    })
}
