/**
 * Checks the dashboard's text and accessibility for a new mesh, and for a mesh with history, a lost node and failing
 * tasks. Run with `node test/dashboard/scenes.ts`. Add `--pictures` to regenerate the screenshots in the README and
 * docs. Needs Chromium (`apt-get install chromium`).
 */

import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { buildPage } from '../../scripts/dashboard.ts'
import { createNode } from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, expectAccessible, holds, signIn, write } from '../support/dashboard-helpers.ts'
import { openScene, SCENE_TOKEN, type Scene } from './scene.ts'
import '../support/bundled-threads.ts'

const DOCS = join(import.meta.dirname, '../../docs')
/** Screenshots are mostly background, so they compress well. */
const PICTURE_BYTES_MAX = 100 * 1024

let browser: Chromium | undefined
let scene: Scene | undefined
try {
  if (chromiumPath === undefined) throw new Error('Chromium is not there: install it')
  await buildPage()
  browser = await Chromium.open(chromiumPath)
  scene = await openScene('trouble')
  await enter(browser, scene)
  await trouble(browser)
  await scene.close()
  scene = await openScene('empty')
  await enter(browser, scene)
  await holds(browser, `text('h1') === 'Nothing is scheduled yet.' && text('pre').includes('node.schedule')`)
  await expectAccessible(browser, 'an empty overview')
  // Chromium logs a 404 for the finished task, and failed requests while the first mesh shuts down.
  const expected =
    /ERR_CONNECTION_REFUSED|503 \(Service Unavailable\)|404 \(Not Found\).*\/v1\/tasks\/invoice-7"/
  const others = browser.complaints.filter(each => !expected.test(each))
  assert.deepEqual(others, [])
  await blockedEventLoop(browser)
  await manyTasks(browser)
} catch (error) {
  console.error(`FAILED: ${error instanceof Error ? error.stack : String(error)}`)
  process.exitCode = 1
} finally {
  await browser?.close()
  await scene?.close()
}
console.log(`${checkCount()} looks at the page of meshes with and without a past`)
process.exit()

async function enter(page: Chromium, { urls }: Pick<Scene, 'urls'>): Promise<void> {
  page.origins.push(...urls)
  await page.show(urls[0] as string)
  await page.evaluate('sessionStorage.clear()')
  await page.until(`document.querySelector('#token, .top') !== null`)
  if ((await page.evaluate(`document.querySelector('#token') !== null`)) === true)
    await signIn(page, SCENE_TOKEN)
}

async function trouble(page: Chromium): Promise<void> {
  await holds(page, `text('h1').includes('5 issues need attention')`)
  await holds(
    page,
    `/Node node-. is presumed lost/.test(text('.needs')) && /node-. is 800ms ahead/.test(text('.needs'))`,
  )
  await holds(page, `document.querySelectorAll('.around .names li').length > 7`)
  // Each line of a chart has its name.
  await holds(
    page,
    `text('.two').includes('failed') && text('[aria-labelledby=late] .legend').includes('p99')`,
  )
  await expectAccessible(page, 'the overview of a mesh in trouble')
  await picture(page, 'page-overview')

  // The list shows a task's problem even if its state is "scheduled".
  await page.evaluate(`location.hash = '#/tasks'`)
  await holds(
    page,
    `/mail.invoice.*failed \\d times/.test(text('tbody')) && /thumb-1.*no handler/.test(text('tbody'))`,
  )
  await expectAccessible(page, 'tasks that fail')

  await page.evaluate(`location.hash = '#/tasks/search.index'`)
  // A node crashed during this run, and another node restarted it.
  await holds(
    page,
    `text('.why').includes('started more than once') && document.querySelectorAll('.attempts rect').length === 2`,
  )
  await holds(page, `/Attempt 1 started on time on node node-. and was lost after/.test(text('.why'))`)
  await holds(page, `text('.legend').includes('started twice') && text('.legend').includes('upcoming')`)
  await expectAccessible(page, 'a run that was begun twice')
  await picture(page, 'page-task')

  await page.evaluate(`location.hash = '#/tasks/report.hourly?at=' + (Date.now() - 7_200_000)`)
  await holds(page, `text('.why').startsWith(' This occurrence did not run')`)
  await page.evaluate(`location.hash = '#/tasks/invoice-7'`)
  await holds(page, `text('.why').includes('failed permanently')`)
  await page.evaluate(
    `[...document.querySelectorAll('.card button')].find(each => each.textContent.startsWith('Edit and retry')).click()`,
  )
  await expectAccessible(page, 'a payload that is edited')
  await write(page, 'dialog textarea', '{ "to": "eve@example.com" }')
  await page.evaluate(`document.querySelector('dialog form').requestSubmit()`)
  await holds(page, `text('.why').includes('completed') && text('pre').includes('eve@example.com')`)
}

async function blockedEventLoop(page: Chromium): Promise<void> {
  await using node = await createNode({
    store: 'memory',
    http: { listen: '127.0.0.1:0', token: SCENE_TOKEN },
    watchdog: '1s',
    log: false,
    handlers: { report: () => void spawnSync('sleep', ['2.5']) },
  })
  await (await node.schedule({ id: 'nightly', name: 'report' })).result()
  await enter(page, { urls: [node.http?.url as string] })
  await holds(page, `text('.needs').includes('Handler report blocked the event loop')`)
  await expectAccessible(page, 'a blocked event loop')
  await page.evaluate(`document.querySelector('.needs a[href*=nightly]').click()`)
  await holds(page, `text('.why').includes('Handler report blocked the event loop')`)
}

/** The overview shows an upcoming task and a failing task, although neither is among the first 1,000 tasks. */
async function manyTasks(page: Chromium): Promise<void> {
  await using node = await createNode({
    store: 'memory',
    http: { listen: '127.0.0.1:0', token: SCENE_TOKEN },
    log: false,
    handlers: { mail: () => Promise.reject(new Error('down')) },
  })
  await node.schedule(
    Array.from({ length: 1200 }, (_, i) => ({ id: `mail-${i}`, name: 'mail', after: '1d' })),
  )
  const [upcoming, failing] = (await Array.fromAsync(node.tasks())).slice(-2).map(({ id }) => id)
  await node.schedule([
    { id: upcoming, name: 'mail', every: '1d', anchor: new Date(Date.now() + 1_800_000) },
    { id: failing, name: 'mail', every: '1d', retry: false },
  ])
  await node.result(await node.trigger(failing))
  // Later failures of other tasks must not hide the failing task.
  const others = await node.schedule(Array.from({ length: 250 }, () => ({ name: 'mail', retry: false })))
  await Promise.allSettled(others.map(task => task.result()))
  await enter(page, { urls: [node.http?.url as string] })
  await holds(page, `text('.around .names').includes('${upcoming}')`)
  await holds(page, `text('.needs').includes('${failing}')`)
}

async function picture(page: Chromium, name: string): Promise<void> {
  if (!process.argv.includes('--pictures')) return
  await page.picture(1200)
  // Wait for the charts to redraw at the new width.
  await page.evaluate('new Promise(resolve => setTimeout(resolve, 1500))')
  const { data } = await page.ask('Page.captureScreenshot', {
    format: 'webp',
    quality: 82,
    captureBeyondViewport: true,
  })
  const bytes = Buffer.from(String(data), 'base64')
  assert.ok(bytes.length < PICTURE_BYTES_MAX, `${name} has ${bytes.length} bytes`)
  writeFileSync(join(DOCS, `${name}.webp`), bytes)
  await page.resize(1440, 900)
}
