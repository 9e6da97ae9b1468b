/**
 * Tests the dashboard in a real browser on a three-node mesh: sign-in, issues, the task list and task details, by mouse
 * and keyboard. User input must stay escaped, and axe must pass in light and dark mode. Also tests a node with 100,000
 * tasks. Run with `node test/dashboard/nodes.ts`. Needs Chromium (`apt-get install chromium`).
 */

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buildPage } from '../../scripts/dashboard.ts'
import { HttpClient } from '../../src/http/client.ts'
import { createNode, type Handlers, type Node, type Run } from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, click, expectAccessible, holds, signIn, write } from '../support/dashboard-helpers.ts'
import { freePort } from '../support/free-port.ts'
import { inMemoryByDefault } from '../support/in-memory.ts'
import { eventually } from '../support/loopback-nodes.ts'
import '../support/bundled-threads.ts'

const TOKEN = 'a-token-that-only-this-test-knows'
const HOSTILE = '<img src=x onerror="document.title=`taken`">'
const MANY = 100_000
/** Maximum rows in the DOM, regardless of the number of tasks. */
const ROWS_MAX = 200

const handlers: Handlers = {
  beat: () => 'ok',
  mail: (run: Run<{ to: string }>) => {
    run.log(`to ${run.payload.to}`)
    throw Object.assign(new Error(`no such user: ${run.payload.to}`), { retryable: false })
  },
  order: async (run: Run) => await run.waitFor('approved'),
}

const scratch = mkdtempSync(join(tmpdir(), 'carillon-page-'))
const open: Node<Handlers>[] = []
let browser: Chromium | undefined
try {
  if (chromiumPath === undefined) throw new Error('Chromium is not there: install it')
  await buildPage()
  browser = await Chromium.open(chromiumPath)
  await mesh(browser)
  await manyTasks(browser)
  // Chromium logs the expected 401 for the wrong token and 404 for the finished task.
  const expected = /401 \(Unauthorized\)|404 \(Not Found\).*\/v1\/tasks\/order-9"/
  assert.deepEqual(
    browser.complaints.filter(each => !expected.test(each)),
    [],
  )
} catch (error) {
  console.error(`FAILED: ${error instanceof Error ? error.stack : String(error)}`)
  process.exitCode = 1
} finally {
  await browser?.close()
  await Promise.all(open.map(node => node.close({ graceMs: 0 })))
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 })
}
console.log(`${checkCount()} looks at the page of a mesh in a browser`)

async function mesh(page: Chromium): Promise<void> {
  const addresses: string[] = []
  for (const name of ['a', 'b', 'c']) {
    const listen = `127.0.0.1:${await freePort()}`
    const own = { dataDir: join(scratch, name), listen, join: [...addresses], network: 'local' } as const
    await start({ ...own, mesh: { secret: 'what only these nodes know' } })
    addresses.push(listen)
  }
  const [node] = open as [Node<Handlers>]
  await node.schedule([
    { id: 'heartbeat', name: 'beat', every: '1s' },
    { id: 'report.daily', name: 'beat', cron: '0 9 * * 1-5', tz: 'Europe/Paris', tags: ['finance'] },
    { id: 'invoice-7', name: 'mail', payload: { to: HOSTILE } },
    { id: 'order-9', name: 'order' },
    { id: 'thumb-1', name: 'thumbnail' },
  ])
  const url = node.http?.url as string
  await untilApisAreKnown(url, open.length)
  page.origins.push(url)
  await page.show(url)
  await expectAccessible(page, 'signing in')
  await signIn(page, 'wrong')
  await holds(page, `document.querySelector('#problem').textContent.includes('is not valid')`)
  await signIn(page, TOKEN)

  // The overview shows the issues and their remedies.
  await holds(page, `document.querySelector('h1').textContent.includes('2 issues need attention')`)
  await holds(
    page,
    `text('.needs').includes('No worker for thumbnail') && text('.needs').includes(${JSON.stringify(HOSTILE)})`,
  )
  await holds(page, `document.querySelectorAll('.nodes li').length === 3`)
  await holds(page, `document.querySelectorAll('.chart canvas').length === 2`)
  await expectAccessible(page, 'the overview')

  // Navigate to a task by keyboard.
  await page.press('/')
  await holds(page, `document.activeElement.id === 'find'`)
  for (const letter of 'invo') await page.press(letter)
  await holds(page, `location.hash === '#/tasks?q=invo' && text('h1') === '1 matching task'`)
  await small(page, ['id', 'state', 'handler', 'schedule'])
  await expectAccessible(page, 'the tasks')
  await page.evaluate(`document.querySelector('.id a').click()`)
  await holds(page, `text('.why').includes('failed permanently') && text('pre').includes('onerror')`)
  await expectAccessible(page, 'a task that failed')
  assert.notEqual(await page.evaluate('document.title'), 'taken')

  // A message resumes the run, and the dashboard updates without a reload.
  await page.evaluate(`location.hash = '#/tasks/order-9'`)
  await holds(page, `text('.why').includes('is waiting for the message')`)
  await click(page, '.top .acts', 'Send a message')
  await expectAccessible(page, 'a dialog')
  await click(page, 'dialog', 'Send')
  await holds(page, `text('.why').includes('completed')`)

  // Failed runs are two clicks away.
  await page.evaluate(`document.querySelector('nav a[href="#/runs"]').click()`)
  await page.until(`document.querySelector('nav a[href="#/runs?when=hour"]') !== null`)
  await page.evaluate(`document.querySelector('nav a[href="#/runs?when=hour"]').click()`)
  await holds(page, `text('h1').includes('1 failed') && text('.errors').includes('no such user')`)
  await write(page, 'input[type="search"]', 'invoice-7')
  await holds(
    page,
    `location.hash.endsWith('task=invoice-7') && text('.past-runs tbody .id').includes('invoice-7')`,
  )
  await holds(page, `document.querySelectorAll('.past-runs tbody tr').length === 1`)
  await holds(
    page,
    `[...document.querySelectorAll('option')].some(({ value }) => value === text('.past-runs tbody .node'))`,
  )
  await small(page, ['ended', 'id', 'state', 'handler', 'node', 'result', 'end'])
  await expectAccessible(page, 'the runs')

  // Test bulk actions. Filters and the token must survive a reload.
  await page.evaluate(`location.hash = '#/tasks?name=beat'`)
  await holds(page, `text('h1') === '2 matching tasks'`)
  await page.evaluate(`document.querySelector('thead input').click()`)
  await click(page, '.bulk', 'Pause')
  await holds(page, `text('tbody').split('paused').length === 3`)
  assert.equal((await node.task('heartbeat'))?.state, 'paused')
  await page.show(`${url}/?again#/tasks?name=beat`)
  await holds(page, `text('h1') === '2 matching tasks'`)
}

/** Checks that a list shows all cells of a row on a small screen. */
async function small(page: Chromium, cells: readonly string[]): Promise<void> {
  await page.resize(390, 900)
  for (const cell of cells)
    await holds(page, `document.querySelector('tbody .${cell}').getBoundingClientRect().height > 10`)
  await holds(page, `document.documentElement.scrollWidth <= 390`)
  await page.resize(1440, 900)
}

async function manyTasks(page: Chromium): Promise<void> {
  const node = await start({ dataDir: join(scratch, 'many') })
  for (let from = 0; from < MANY; from += 10_000) {
    const tasks = Array.from({ length: 10_000 }, (_, i) => ({
      id: `t-${from + i}`,
      name: 'beat',
      after: '30d',
    }))
    await node.schedule(tasks)
  }
  const url = node.http?.url as string
  page.origins.push(url)
  await page.show(`${url}/#/tasks`)
  await signIn(page, TOKEN)
  await holds(page, `document.querySelectorAll('tbody tr').length > 10`)
  await page.evaluate(`document.querySelector('thead input').click()`)
  // Selecting all tasks loads every page.
  await page.until(`document.querySelector('.bulk b')?.textContent === '100,000 selected'`, 90)
  const frameMs = await page.evaluate(`(async () => {
    const from = performance.now()
    for (let n = 1; n <= 20; n++) {
      scrollTo(0, document.body.scrollHeight * n / 20)
      await new Promise(requestAnimationFrame)
    }
    return (performance.now() - from) / 20
  })()`)
  await holds(page, `document.querySelectorAll('tbody tr').length < ${ROWS_MAX}`)
  await holds(page, `document.querySelector('tbody tr:last-child').ariaRowIndex === '${MANY + 1}'`)
  console.log(`${Math.round(Number(frameMs))} ms a frame while ${MANY} tasks are scrolled through`)
}

/** The dashboard reloads itself if its node learns of another API later. A reload would interrupt the checks. */
async function untilApisAreKnown(url: string, count: number): Promise<void> {
  const client = new HttpClient({ url, token: TOKEN, timeoutMs: 60_000 })
  await eventually(
    async () => (await client.members()).filter(({ urls }) => urls.length > 0).length === count,
    'the node knows every API',
  )
}

async function start(options: Parameters<typeof createNode<Handlers>>[0]): Promise<Node<Handlers>> {
  const node = await createNode<Handlers>(
    inMemoryByDefault({
      ...options,
      http: { listen: '127.0.0.1:0', token: TOKEN },
      handlers,
    }),
  )
  open.push(node)
  return node
}
