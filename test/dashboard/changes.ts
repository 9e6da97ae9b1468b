/**
 * Tests dashboard edits in a real browser: creating and editing a task, spreading simultaneous runs, and retrying
 * failures with the same or a new payload. Each change is verified on the node. Run with `node
 * test/dashboard/changes.ts`. Needs Chromium (`apt-get install chromium`).
 */

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buildPage } from '../../scripts/dashboard.ts'
import { createNode, type Handlers, type Node, RateLimitError, type Run } from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, click, expectAccessible, holds, signIn, write } from '../support/dashboard-helpers.ts'
import { eventually } from '../support/loopback-nodes.ts'
import '../support/bundled-threads.ts'

const TOKEN = 'a-token-that-only-this-test-knows'
const HOSTILE = '<img src=x onerror="document.title=`taken`">'

const handlers: Handlers = {
  report: () => 'ok',
  mail: ({ payload: { to } }: Run<{ to: string }>) => {
    if (to !== 'carl') throw Object.assign(new Error(`no such user: ${to}`), { retryable: false })
    return 'sent'
  },
}

const scratch = mkdtempSync(join(tmpdir(), 'carillon-page-'))
let node: Node<Handlers> | undefined
let browser: Chromium | undefined
try {
  if (chromiumPath === undefined) throw new Error('Chromium is not there: install it')
  await buildPage()
  node = await createNode<Handlers>({
    dataDir: scratch,
    http: { listen: '127.0.0.1:0', token: TOKEN },
    handlers,
  })
  browser = await Chromium.open(chromiumPath)
  const url = node.http?.url as string
  browser.origins.push(url)
  await browser.show(`${url}/#/schedule`)
  await signIn(browser, TOKEN)
  await making(browser, node)
  await spreading(browser, node)
  await driving(browser, node)
  await skipping(browser, node)
  await backfilling(browser, node)
  await runningEarly(browser, node)
  await showsPausedLimit(browser, node)
  // Chromium logs expected 404s for unused task ids and finished tasks.
  const expected = /404 \(Not Found\).*\/v1\/tasks\/(?:night|payday|reminder|unwanted|mail-\d)"/
  assert.deepEqual(
    browser.complaints.filter(each => !expected.test(each)),
    [],
  )
} catch (error) {
  console.error(`FAILED: ${error instanceof Error ? error.stack : String(error)}`)
  process.exitCode = 1
} finally {
  await browser?.close()
  await node?.close({ graceMs: 0 })
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 })
}
console.log(`${checkCount()} looks at what the page changes`)

async function making(page: Chromium, node: Node<Handlers>): Promise<void> {
  // The form rejects the same input as node.schedule(), shows the error at the field and focuses it.
  await write(page, '#of-name', 'report')
  await write(page, '#of-cron', '30 25 * * *')
  await holds(page, `text('#hint-cron').includes("has the hour '25'")`)
  await click(page, 'form', 'Create task')
  await holds(page, `document.activeElement.id === 'of-cron'`)
  await expectAccessible(page, 'a form with a mistake')
  await write(page, '#of-cron', '30 2 * * *')
  await write(page, '#of-tz', 'Europe/Paris')
  await write(page, '#of-id', 'night')
  await write(page, '#of-payload', JSON.stringify({ to: HOSTILE }))
  await holds(page, `document.querySelectorAll('.making .list li').length === 8`)
  await holds(page, `text('.nights').includes('02:30 does not exist: the occurrence runs at 03:30')`)
  await click(page, 'form', 'Create task')
  await holds(page, `location.hash === '#/tasks/night' && text('h1') === 'night'`)
  const made = await node.task('night')
  assert.deepEqual(made?.payload, { to: HOSTILE })
  assert.deepEqual(made?.policy.tags, ['by-hand'])

  // The edit form shows the current values and preserves untouched fields.
  await holds(page, `document.querySelector('.acts a') !== null`)
  await page.evaluate(`document.querySelector('.acts a').click()`)
  await holds(page, `text('h1') === 'Edit night' && document.querySelector('.note') === null`)
  await write(page, '#of-cron', '0 3 * * *')
  await click(page, 'form', 'Save')
  await holds(page, `text('.top').includes('At 03:00')`)
  const changed = await node.task('night')
  assert.deepEqual(changed?.payload, { to: HOSTILE })
  assert.equal(changed?.schedule.kind === 'cron' && changed.schedule.pattern, '0 3 * * *')

  // Creating a task must not overwrite an existing id.
  await page.evaluate(`location.hash = '#/schedule'`)
  await write(page, '#of-name', 'report')
  await write(page, '#of-id', 'night')
  await click(page, 'form', 'Create task')
  await holds(page, `text('#hint-id').includes('Task night already exists')`)
}

async function skipping(page: Chromium, node: Node<Handlers>): Promise<void> {
  await node.calendars.set('weekend', { hours: 'sat,sun' })
  await page.evaluate(`location.hash = '#/schedule'`)
  await write(page, '#of-name', 'report')
  await write(page, '#of-id', 'payday')
  await page.evaluate(`document.querySelector('input[value=rrule]').click()`)
  await write(page, '#of-rrule', 'FREQ=DAILY;BYHOUR=9')
  await write(page, '#of-except', 'wekend')
  await holds(page, `text('#hint-except').includes('Did you mean "weekend"')`)
  await write(page, '#of-except', 'weekend')
  await holds(page, `text('.why').includes('except weekend') && !/Sat|Sun/.test(text('.making .list'))`)
  await expectAccessible(page, 'a form with a rule and a calendar')
  await click(page, 'form', 'Create task')
  await holds(page, `text('h1') === 'payday'`)
  const before = (await node.task('payday'))?.nextAt as number
  await click(page, 'aside', 'Skip next run')
  await holds(page, `text('.top').includes('skips ')`)
  assert.ok(((await node.task('payday'))?.nextAt as number) > before)
  await expectAccessible(page, 'a task that skips')
  await click(page, 'aside', 'Clear skips')
  await holds(page, `!text('.top').includes('skips ')`)
  assert.equal((await node.task('payday'))?.nextAt, before)
}

/** Tests backfilling in a frozen mesh, with a task that depends on other tasks. */
async function backfilling(page: Chromium, node: Node<Handlers>): Promise<void> {
  await node.freeze({ for: '1h', why: 'the database moves' })
  await node.schedule({ id: 'summary', name: 'report', when: { all: ['payday'] } })
  await click(page, '.top', 'Backfill')
  await write(page, 'dialog label:nth-of-type(1) input', '2020-01-03')
  await write(page, 'dialog label:nth-of-type(2) input', '2020-01-06')
  await holds(page, `/2 occurrences would run.*in the calendar "weekend"/s.test(text('dialog'))`)
  await expectAccessible(page, 'a backfill')
  await click(page, 'dialog', 'Start backfill')
  await holds(page, `location.hash.includes('backfill')`)
  assert.equal((await Array.fromAsync(node.tasks({ tag: 'backfill:payday' }))).length, 2)
  await page.evaluate(`location.hash = '#/tasks/summary'`)
  await holds(page, `text('aside .list').includes('pending')`)
  await expectAccessible(page, 'a task that waits for others')
  await page.evaluate(`location.hash = '#/'`)
  await holds(page, `text('main').includes('the database moves')`)
  await expectAccessible(page, 'a frozen mesh')
  await click(page, 'main', 'End freeze')
  await holds(page, `!text('main').includes('the database moves')`)
  assert.equal((await node.status()).freeze, undefined)
}

async function runningEarly(page: Chromium, node: Node<Handlers>): Promise<void> {
  await node.schedule({ id: 'reminder', name: 'report', after: '30d' })
  await page.evaluate(`location.hash = '#/tasks/reminder'`)
  await holds(page, `text('.top').includes('reminder') && text('.top').includes('Run now')`)
  await click(page, '.top', 'Run now')
  await holds(page, `text('.said').includes('Run triggered')`)
  assert.equal((await node.result('reminder')).manual, true)
  await node.schedule({ id: 'unwanted', name: 'report', after: '30d' })
  await page.evaluate(`location.hash = '#/tasks/unwanted'`)
  await holds(page, `text('.top').includes('unwanted') && text('.top').includes('Run now')`)
  await click(page, '.top', 'Cancel')
  await click(page, 'dialog', 'Cancel the task')
  await holds(page, `text('.said').includes('Task cancelled')`)
  assert.equal(await node.task('unwanted'), null)
  assert.equal(await node.task('reminder'), null)
}

async function spreading(page: Chromium, node: Node<Handlers>): Promise<void> {
  const ids = Array.from({ length: 80 }, (_, i) => `digest.${i}`)
  await node.schedule(ids.map(id => ({ id, name: 'report', cron: '0 7 * * *' })))
  await page.evaluate(`location.hash = '#/forecast'`)
  // The count includes the nightly task, which can occur twice or not at all around a daylight saving transition.
  await holds(
    page,
    `/8[0-2] runs are scheduled/.test(text('h1')) && text('.need').includes('80 runs start at')`,
  )
  await expectAccessible(page, 'the forecast')
  await click(page, '.need', 'Add jitter')
  await holds(page, `text('dialog').includes('These tasks are defined in code')`)
  await expectAccessible(page, 'spreading a herd')
  await click(page, 'dialog', 'Add jitter')
  await holds(page, `text('h1').includes('hours, at most')`)
  const next = await Promise.all(ids.map(async id => (await node.task(id))?.nextAt))
  assert.ok(new Set(next).size > 70, 'each task has an instant of its own')
}

async function driving(page: Chromium, node: Node<Handlers>): Promise<void> {
  const ids = ['mail-1', 'mail-2', 'mail-3']
  await node.schedule(ids.map(id => ({ id, name: 'mail', payload: { to: 'ann', id } })))
  await page.evaluate(`location.hash = '#/runs?when=hour'`)
  await holds(page, `text('.errors').includes('mail: 3 runs')`)

  // Retry the runs, then edit the payload of a single run.
  await click(page, '.errors', 'Retry all')
  await click(page, 'dialog', 'Retry 3 tasks')
  await holds(page, `text('.operations').includes('3 of 3 tasks retried')`)
  await holds(page, `text('.errors').includes('mail: 3 runs')`)
  await page.evaluate(`document.querySelector('.errors details').open = true`)
  await page.until(`document.querySelectorAll('.picks input').length === 3`)
  const chosen = await page.evaluate(`{
    document.querySelector('.picks input').click()
    document.querySelector('.picks li span').textContent
  }`)
  await click(page, '.errors', 'Edit and retry')
  await holds(page, `document.querySelector('dialog textarea')?.value.includes('"to": "ann"')`)
  await expectAccessible(page, 'a payload that is edited')
  await write(page, 'dialog textarea', '{"to": "carl"}')
  await click(page, 'dialog', 'Retry')
  await holds(page, `text('.errors').includes('mail: 2 runs')`)
  const stateOf = async (): Promise<string | undefined> =>
    (await node.runs(String(chosen), { limit: 1 }))[0]?.state
  await eventually(async () => (await stateOf()) === 'completed', 'the edited run completes')

  // Edit the remaining runs together. Each keeps its other payload fields.
  await click(page, '.errors', 'Edit and retry')
  await write(page, 'dialog textarea', '{"to": "carl"}')
  await click(page, 'dialog', 'Retry 2 tasks')
  await holds(page, `document.querySelector('.errors') === null`)
  // Retried runs are distinguished from failures that still need attention.
  await holds(page, `text('h1').includes('failed and were retried')`)
  for (const id of ids) assert.equal((await node.runs(id, { limit: 1 }))[0]?.state, 'completed')
}

async function showsPausedLimit(page: Chromium, node: Node<Handlers>): Promise<void> {
  const limit = { name: 'partner', rate: '20/s' }
  node.handle('sync', () => Promise.reject(new RateLimitError({ retryAfter: '1h' })), { limit })
  await node.schedule({ name: 'sync' })
  await page.evaluate(`location.hash = '#/'`)
  await holds(page, `/1 throttled.*used by sync.*is paused until/.test(text('[aria-labelledby=limits]'))`)
  await expectAccessible(page, 'a paused limit')
}
