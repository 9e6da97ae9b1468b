/**
 * Tests the queue controls, bulk operations, roles and slow requests in a real browser. Run with `node
 * test/dashboard/queues.ts`, and add a file name to save a screenshot of a small screen. Needs Chromium.
 */

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { buildPage } from '../../scripts/dashboard.ts'
import { createHttpClient } from '../../src/http/index.ts'
import { createNode } from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import {
  checkCount,
  click,
  expectAccessible,
  follow,
  holds,
  queueCount,
  signIn,
  write,
} from '../support/dashboard-helpers.ts'
import '../support/bundled-threads.ts'

const MARKUP = '<img src=x>'

assert.ok(chromiumPath, 'Install Chromium to run this test.')
await buildPage()
const node = await createNode({
  store: 'memory',
  http: '127.0.0.1:0',
  log: false,
  handlers: { mail: () => Promise.reject(new Error(MARKUP)) },
})
const { url, token } = node.http as { url: string; token: string }
const page = await Chromium.open(chromiumPath)
try {
  // Each tenant has more tasks than one page of the list.
  for (const tenant of ['acme', 'zeta'])
    await node.schedule(Array.from({ length: 600 }, () => ({ name: 'mail', tenant, after: '1d' })))
  await node.schedule([
    { id: 'bounce', name: 'mail', payload: { to: 'ann' }, retry: false },
    { name: 'mail', payload: { to: 'bob' }, retry: { base: '1h', jitter: false } },
  ])
  page.origins.push(url)
  await page.show(url)
  await signIn(page, token)
  await rowsAndCounts()
  await tenantControls()
  await bulkOperations()
  await roles()
  await slowRequests()
  await schedulesAndChart()
  // Chromium logs the rejected duration, and a 404 for each visible row that was cancelled.
  const expected = /400 \(Bad Request\).*\/pause"|404 \(Not Found\).*\/v1\/tasks\/\w+"/
  assert.deepEqual(
    page.complaints.filter(each => !expected.test(each)),
    [],
  )
} catch (error) {
  console.error(await page.evaluate('document.body.innerText.slice(0, 2000)'))
  throw error
} finally {
  await page.close()
  await node.close({ graceMs: 0 })
}
console.log(`${checkCount()} checks of the queues`)

async function open(route: string): Promise<void> {
  await page.evaluate(`location.hash = '#/${route}'`)
}

async function schedulesAndChart(): Promise<void> {
  node.handle('ping', () => undefined)
  await node.schedule({ id: 'nightly', name: 'ping', cron: '@yearly' })
  await open('tasks?name=ping')
  await click(page, '.matching', 'Cancel')
  await holds(page, `text('dialog').includes('This deletes 1 recurring schedule.')`)
  await node.schedule(Array.from({ length: 300 }, () => ({ name: 'ping' })))
  await page.show(url)
  await holds(
    page,
    `text('#rate span') === 'last hour' && /^[\\d,]{3,} runs in the last hour/.test(text('.top p'))`,
  )
}

async function rowsAndCounts(): Promise<void> {
  await holds(page, `text('h1') === '1,202 tasks, 1 dead. 1 issue needs attention.'`)
  await follow(page, queueCount('mail', 'retrying'))
  await holds(
    page,
    `text('h1') === '1 matching task' && text('tbody').startsWith('{"to":"bob"} retrying${MARKUP}')`,
  )
  await write(page, 'select', 'scheduled')
  await holds(page, `text('h1') === '1,200 matching tasks'`)
  await open('runs')
  await holds(page, `text('.past-runs tbody .id') === 'bounce {"to":"ann"}'`)
  await click(page, '.errors', 'Retry')
  await holds(page, `text('.said') === '1 run retried'`)
}

async function tenantControls(): Promise<void> {
  await open('')
  await click(page, '.queues', 'Pause')
  await write(page, '[name=tenant]', 'acme')
  await write(page, '[name=for]', 'soon')
  await click(page, 'dialog', 'Pause queue')
  await holds(page, `text('dialog .bad').includes('soon')`)
  await write(page, '[name=for]', '1h')
  await click(page, 'dialog', 'Pause queue')
  await holds(page, `text('.needs').includes('The queue mail is paused for tenant acme')`)
  for (const concurrency of ['3', '']) {
    await click(page, '.controls', 'Concurrency')
    await write(page, '[name=concurrency]', concurrency)
    await write(page, '[name=tenant]', 'zeta')
    await click(page, 'dialog', 'Apply')
    await holds(
      page,
      `text('dialog') === '' && /zeta.*3 at a time/.test(text('aside')) === ${concurrency !== ''}`,
    )
  }
}

async function bulkOperations(): Promise<void> {
  await open('tasks?tenant=acme')
  await holds(page, `text('h1') === '600 matching tasks'`)
  await page.evaluate(`document.querySelector('thead input').click()`)
  await click(page, '.bulk', 'Cancel')
  await click(page, 'dialog', 'Cancel 600 tasks')
  await holds(
    page,
    `text('.operations').includes('600 of 600 tasks cancelled') && text('h1') === '0 matching tasks'`,
  )
  await open('tasks?tenant=zeta')
  await click(page, '.matching', 'Pause')
  await write(page, '[name=rate]', '1/s')
  await expectAccessible(page, 'the dialog of a bulk operation')
  await click(page, 'dialog', 'Pause 600 tasks')
  await holds(page, `document.querySelector('.operations progress')?.value > 0`)
}

/** The operation from the previous session is still running. Only an operator can stop it or resume the tenant. */
async function roles(): Promise<void> {
  for (const role of ['viewer', 'worker', 'operator'] as const) {
    const { key } = await createHttpClient({ url, token }).keys.add({ name: role, role })
    await click(page, '.frame', 'Sign out')
    await holds(page, `document.querySelector('#token') !== null`)
    await signIn(page, key)
    for (const [route, loaded] of [
      ['tasks?state=dead', `text('.errors') !== ''`],
      ['', `text('.queues tbody') !== '' && text('.needs').includes('acme')`],
    ] as const) {
      await open(route)
      await holds(page, `${loaded} && text('.operations').includes('Bulk pause running')`)
      // The page hides its actions until it has loaded the role.
      if (role === 'operator') await holds(page, `document.querySelector('main button') !== null`)
      assert.equal(await page.evaluate(`document.querySelector('main button') !== null`), role === 'operator')
    }
  }
  await expectAccessible(page, 'the queues and a bulk operation')
  if (process.argv[2] !== undefined) writeFileSync(process.argv[2], await page.picture(390, 'dark'))
  await click(page, '.operations', 'Stop')
  await holds(page, `text('.operations').includes('Bulk pause stopped')`)
  const [stopped] = await node.bulk.list()
  assert.ok(stopped !== undefined && stopped.changed < 600)
  await holds(page, `text('${queueCount('mail', 'paused')}') === '${stopped.changed}'`)
  await click(page, '.needs', 'Resume')
  await holds(page, `!text('.needs').includes('acme')`)
  assert.equal((await node.status()).pausedQueues, undefined)
}

/** The requests for one path never return, and the rest of the view must still appear. */
async function slowRequests(): Promise<void> {
  await page.evaluate(`{
    const real = fetch
    window.fetch = (url, options) =>
      new URL(url).pathname !== window.slowPath ? real(url, options)
        : window.fails ? Promise.reject(new Error('timed out')) : new Promise(() => {})
  }`)
  for (const [route, path, ...sections] of [
    ['', 'status', '.queues tbody', '.needs', '.around'],
    ['runs', 'failures', '.past-runs', '#hours'],
    ['', 'queues', '#nodes', '.around'],
    ['runs', 'search/runs', '.errors', '#hours'],
    ['tasks/bounce', 'tasks/bounce/runs', '.top .acts', '#settings'],
    ['', 'tasks', '.queues tbody', '.needs', '#nodes'],
  ] as const) {
    await open('forecast')
    await holds(page, `text('nav [aria-current]') === 'Forecast'`)
    await page.evaluate(`window.slowPath = '/v1/${path}'`)
    await open(route)
    await holds(page, `${JSON.stringify(sections)}.every(text) && text('main').includes('Loading…')`)
  }
  await page.evaluate(`Object.assign(window, { slowPath: '/v1/queues', fails: true }) && null`)
  await holds(
    page,
    `text('.queues .trouble').includes('timed out') && text('.queues tbody') !== '' && text('.as-of') === ''`,
  )
}
