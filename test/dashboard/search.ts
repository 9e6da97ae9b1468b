/** Checks the dashboard's search by contents. Run with `node test/dashboard/search.ts`. Needs Chromium. */

import assert from 'node:assert/strict'
import { buildPage } from '../../scripts/dashboard.ts'
import { createNode } from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, click, expectAccessible, holds, signIn, write } from '../support/dashboard-helpers.ts'
import '../support/bundled-threads.ts'

const MARKUP = '<img src=x>'
const rows = (count: number): string => `document.querySelectorAll('tbody td.id').length === ${count}`

assert.ok(chromiumPath, 'Install Chromium to run this test.')
await buildPage()
let calls = 0
const node = await createNode({
  store: 'memory',
  http: '127.0.0.1:0',
  keep: { runs: 40 },
  // Only the runs without a result are sampled.
  handlers: { mail: () => (calls++ % 2 === 0 ? MARKUP : undefined) },
})
const page = await Chromium.open(chromiumPath)
try {
  const task = { name: 'mail', payload: { customer: 'cust-5' } } as const
  await node.schedule([
    { ...task, id: 'waits', after: '1d' },
    { ...task, id: 'other', after: '1d', payload: MARKUP },
  ])
  const finished = await node.schedule(Array.from({ length: 200 }, () => task))
  await Promise.all(finished.map(each => each.result()))
  assert.ok(node.http)
  page.origins.push(node.http.url)
  await page.show(node.http.url)
  await page.until(`document.querySelector('#token') !== null`)
  await page.evaluate(`location.hash = '#/tasks'`)
  await signIn(page, node.http.token)
  await write(page, '#find', MARKUP)
  await holds(page, `${rows(1)} && text('tbody').includes('other')`)
  await write(page, '#find', '.*')
  await holds(page, `text('.nothing').startsWith('No tasks match')`)
  await write(page, '#find', 'CUST-5')
  await holds(
    page,
    `${rows(1)} && text('tbody').includes('waits') && text('.coverage').includes('all tasks')`,
  )
  await expectAccessible(page, 'a search for tasks')

  await page.evaluate(`document.querySelector('.coverage a').click()`)
  await holds(page, `${rows(50)} && /Searched back to.*only a sample.*mail/.test(text('.coverage'))`)
  await holds(page, `text('tbody').includes('${MARKUP}') && document.querySelector('main img') === null`)
  await click(page, '.more', 'Show more')
  await holds(page, `document.querySelectorAll('tbody tr').length >= 60`)
  await write(page, '#find', 'cust-6')
  await holds(page, `${rows(0)} && text('.coverage').includes('whole period')`)
  await expectAccessible(page, 'a search for runs')
  assert.deepEqual(page.complaints, [])
  console.log(`${checkCount()} checks of the search passed`)
} finally {
  await page.close()
  await node.close()
}
