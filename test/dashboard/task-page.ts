/**
 * Tests a task's page in a real browser. Run with `node test/dashboard/task-page.ts`, and add a file name to save a PNG
 * screenshot. Needs Chromium (`apt-get install chromium`).
 */

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { buildPage } from '../../scripts/dashboard.ts'
import { createHttpClient } from '../../src/http/index.ts'
import { createNode, type Run } from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, click, expectAccessible, holds, signIn, write } from '../support/dashboard-helpers.ts'
import '../support/bundled-threads.ts'

const MARKUP = '<i>rows</i>'
const started = Promise.withResolvers<Run>()
const finished = Promise.withResolvers<void>()

async function exportRows(run: Run): Promise<void> {
  await run.step('open', () => 'ok')
  for (let page = 0; page < 60; page++) {
    await run.step(`fetch-${page}`, () => page)
    await run.step('write', () => page)
  }
  run.progress({ done: 400, total: 1000, message: MARKUP })
  started.resolve(run)
  await finished.promise
}

async function order(run: Run): Promise<void> {
  await run.step('charge', () => sleep(300))
  await run.sleep('1s', { name: 'cool-off' })
  await run.all(
    Array.from({ length: 12 }, (_, payload) => ({ name: 'pack', payload })),
    { name: 'parcels' },
  )
  await run.waitFor('shipped')
}

function pack({ payload }: Run<number>): Promise<void> {
  return sleep(50 * payload)
}

async function limitedChildren(): Promise<void> {
  node.handle('batch', run =>
    run.all(
      [0, 1, 1, 1].map(payload => ({ name: 'part', payload })),
      { concurrency: 2 },
    ),
  )
  node.handle('part', run => (run.payload === 0 ? undefined : run.sleep('1h')))
  await node.schedule({ id: 'batch-1', name: 'batch' })
  await page.evaluate(`location.hash = '#/tasks/batch-1'`)
  await holds(page, `document.querySelector('.run-progress progress')?.value === 0.25`)
  const [child] = await Array.fromAsync(node.tasks({ name: 'part' }))
  await page.evaluate(`location.hash = '#/tasks/${encodeURIComponent(child?.id ?? '')}'`)
  await holds(page, `text('[aria-labelledby=settings]').includes('call with concurrency 2')`)
}

async function workflowAxis(): Promise<void> {
  await node.schedule({ id: 'order-1', name: 'order' })
  await page.evaluate(`location.hash = '#/tasks/order-1'`)
  await holds(
    page,
    `/charge.*sleep cool-off.*child tasks parcels.*pack 10 completed.*wait for shipped/.test(text('.steps'))`,
  )
  const starts = (await page.evaluate(
    `[...document.querySelectorAll('.workflow > .steps > li')].map(row => parseFloat(row.querySelector('.lane i').style.left))`,
  )) as number[]
  assert.ok(
    starts.every((start, i) => start > (starts[i - 1] ?? -1)),
    `the bars start at ${starts}`,
  )
  if (process.argv[2] !== undefined) writeFileSync(process.argv[2], await page.picture(1200))
  await expectAccessible(page, 'a workflow with children')
  await click(page, '.children', 'Next children')
  await holds(page, `document.querySelectorAll('.children .lane .busy').length === 2`)
}

assert.ok(chromiumPath, 'Chromium is not installed')
await buildPage()
const node = await createNode({
  store: 'memory',
  http: '127.0.0.1:0',
  handlers: { export: exportRows, order, pack },
  log: false,
})
const page = await Chromium.open(chromiumPath)
try {
  const { url, token } = node.http as { url: string; token: string }
  const { id } = await node.schedule({ name: 'export', key: 'cust-5', cron: '0 3 29 2 *' })
  await node.trigger(id)
  const run = await started.promise
  page.origins.push(url)
  await page.show(`${url}/#/tasks/${id}`)
  await signIn(page, token)
  await holds(page, `text('h1') === 'export: cust-5' && document.title === 'export: cust-5, Carillon'`)
  await holds(page, `document.querySelector('.top + .run-progress progress')?.value === 0.4`)
  await holds(page, `text('.run-progress p').endsWith('400 of 1000, ${MARKUP}')`)
  await holds(page, `document.querySelectorAll('.steps li').length === 3`)
  await holds(
    page,
    `text('.steps').includes('fetch-* 60 times') && text('.steps').includes('write 60 times')`,
  )

  const reporter = setInterval(() => run.progress({ done: 410, total: 1000 }), 500).unref()
  await holds(page, `/^41%, about \\d+m.* left/.test(text('.run-progress p'))`)
  clearInterval(reporter)

  await click(page, '.top', 'Pause')
  await holds(page, `text('.audit').includes('Paused by token')`)
  await createHttpClient({ url, token }).send(id, MARKUP)
  await holds(page, `text('.audit').includes('Message sent by token ${MARKUP}')`)

  await expectAccessible(page, 'a task with progress')

  await page.evaluate(`document.querySelector('.steps summary').click()`)
  await click(page, '.steps', 'Show earlier steps')
  await holds(page, `document.querySelectorAll('.steps .steps li').length === 60`)
  finished.resolve()
  await holds(page, `document.querySelector('.run-progress') === null && text('h1') === 'export: cust-5'`)

  await node.schedule({ id: 'report', name: 'export', cron: '0 3 29 2 *', tz: 'Asia/Tokyo', doneBy: '06:00' })
  for (const [field, value, deadline] of [
    ['timeout', '1h', '06:00'],
    ['onFailure', 'notify', '06:00'],
    ['doneBy', '07:30', '07:30'],
  ] as const) {
    await page.evaluate(`location.hash = '#/schedule/report'`)
    await holds(page, `document.querySelector('#of-doneBy')?.value === '06:00'`)
    await write(page, `#of-${field}`, value)
    await page.evaluate(`document.querySelector('form.fields').requestSubmit()`)
    await holds(page, `text('[aria-labelledby=settings]').includes('done by${deadline} Asia/Tokyo')`)
  }
  await holds(page, `text('[aria-labelledby=settings]').includes('on failurenotify')`)
  await workflowAxis()
  await limitedChildren()
  assert.deepEqual(page.complaints, [])
} finally {
  await page.close()
  await node.close({ graceMs: 0 })
}
console.log(`${checkCount()} checks of the task page`)
