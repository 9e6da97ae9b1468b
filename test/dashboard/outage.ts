/**
 * Tests the dashboard in a real browser against three node processes. It must stay live when its node is killed, show
 * the last known data if no node is left, hide actions from viewers, and not grow between 10,000 and 20,000 events. Run
 * with `node test/dashboard/outage.ts`. Add `--measure` to print the cost of an open dashboard. Needs Chromium
 * (`apt-get install chromium`).
 */

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { buildPage } from '../../scripts/dashboard.ts'
import { HttpClient } from '../../src/http/client.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, click, expectAccessible, holds, signIn } from '../support/dashboard-helpers.ts'
import { freePort } from '../support/free-port.ts'
import { NodeProcess } from '../support/node-process.ts'

const TOKEN = 'a-token-that-only-this-test-knows'
/** Each run has two events. */
const RUNS = 5000
/** Allowed heap growth in bytes. The heap size after garbage collection varies slightly. */
const GROWTH_MAX = 2 * 1024 * 1024
const MEASURED_MS = 30_000
const PROGRAM = join(import.meta.dirname, 'node-program.ts')

const scratch = mkdtempSync(join(tmpdir(), 'carillon-outage-'))
const nodes: NodeProcess[] = []
let browser: Chromium | undefined
try {
  if (chromiumPath === undefined) throw new Error('Chromium is not there: install it')
  const file = await buildPage()
  const urls = await start('a', 'b', 'c')
  browser = await Chromium.open(chromiumPath)
  browser.origins.push(...urls)
  const [url = ''] = urls
  const calls = new HttpClient({ url: urls, token: TOKEN, timeoutMs: 60_000, repeatMs: 60_000 })
  await calls.scheduleEach([
    { id: 'heartbeat', name: 'beat', every: '1s' },
    { id: 'report.daily', name: 'beat', cron: '0 9 * * 1-5', tz: 'Europe/Paris' },
  ])
  await viewer(browser, url, calls)
  // measure() leaves the dashboard open. Another tab would get the token from it and skip the sign-in.
  if (process.argv.includes('--measure')) await measure(browser, url, file)
  else {
    await browser.show(url)
    await signIn(browser, TOKEN)
  }
  await holds(browser, `document.querySelectorAll('.nodes li').length === 3`)
  await steady(browser, calls)
  await joined(browser, url)
  await killed(browser, calls)
  await silent(browser)
  // Chromium logs each failed request to a dead or busy node.
  const expected =
    /503 \(Service Unavailable\)|ERR_CONNECTION_REFUSED|ERR_CONNECTION_RESET|ERR_INCOMPLETE_CHUNKED_ENCODING|ERR_EMPTY_RESPONSE/
  assert.deepEqual(
    browser.complaints.filter(each => !expected.test(each)),
    [],
  )
} catch (error) {
  console.error(`FAILED: ${error instanceof Error ? error.stack : String(error)}`)
  process.exitCode = 1
} finally {
  await browser?.close()
  for (const node of nodes) node.kill()
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 })
}
console.log(`${checkCount()} looks at the page of a mesh that loses a node`)
process.exit()

/** Resolves with the addresses of the APIs once each node knows of them all. */
async function start(...names: readonly string[]): Promise<string[]> {
  for (const name of names) {
    const listen = `127.0.0.1:${await freePort()}`
    const others = nodes.map(({ said }) => said.address as string)
    const own = { dataDir: join(scratch, name), listen, join: others, network: 'local' }
    const http = { listen: '127.0.0.1:0', token: TOKEN }
    nodes.push(new NodeProcess({ ...own, http, mesh: { secret: 'what only these nodes know' } }, PROGRAM))
    await until(async () => nodes.at(-1)?.said.url !== undefined)
  }
  const urls = nodes.map(({ said }) => said.url as string)
  await until(async () => {
    const lists = await Promise.all(
      urls.map(url => new HttpClient({ url, token: TOKEN, timeoutMs: 5000 }).members().catch(() => [])),
    )
    return lists.every(members => members.filter(each => each.urls.length > 0).length === urls.length)
  })
  return urls
}

/** Checks that the dashboard also uses a node that joins after it was loaded. */
async function joined(page: Chromium, first: string): Promise<void> {
  await page.evaluate('globalThis.isOld = true')
  const url = (await start('d')).at(-1) as string
  page.origins.push(url)
  const views = ['runs', 'tasks']
  await until(async () => {
    // Switching views reloads the dashboard.
    views.reverse()
    await page.evaluate(`location.hash = '#/${views[0]}'`).catch(() => undefined)
    await new Promise(resolve => setTimeout(resolve, 500))
    return (await page.evaluate('globalThis.isOld').catch(() => true)) === undefined
  })
  await holds(page, `location.origin === '${first}' && document.querySelector('.frame') !== null`)
  assert.equal(await page.evaluate(`fetch('${url}/v1/ready').then(({ status }) => status, String)`), 200)
}

/** Checks that a viewer sees the data but no action buttons. */
async function viewer(page: Chromium, url: string, calls: HttpClient): Promise<void> {
  const { key } = await calls.keys.add({ name: 'who-looks', role: 'viewer' })
  await page.show(`${url}/#/tasks/heartbeat`)
  await signIn(page, key)
  await holds(page, `text('.why').includes('completed')`)
  await page.evaluate('new Promise(resolve => setTimeout(resolve, 500))')
  assert.deepEqual(
    await page.evaluate(`[...document.querySelectorAll('main .acts > *')].map(each => each.textContent)`),
    [],
  )
  await page.evaluate(`[...document.querySelectorAll('.frame button')].at(-1).click()`)
  await holds(page, `document.querySelector('#token') !== null`)
}

/** Checks that events leak neither heap memory nor DOM nodes. */
async function steady(page: Chromium, calls: HttpClient): Promise<void> {
  const before = await sizeOf(page)
  await happens(page, calls, 'first')
  const after = await sizeOf(page)
  await happens(page, calls, 'second')
  const later = await sizeOf(page)
  const told = [before, after, later].map(
    ({ heap, elements }) => `${(heap / 2 ** 20).toFixed(1)} MiB and ${elements} elements`,
  )
  console.log(`the page has ${told[0]}; after 10,000 events ${told[1]}; after 20,000 ${told[2]}`)
  assert.ok(later.heap - after.heap < GROWTH_MAX, 'the heap grows with the events')
  assert.ok(Math.abs(later.elements - after.elements) < 100, 'the document grows with the events')
}

async function happens(page: Chromium, calls: HttpClient, name: string): Promise<void> {
  const ended = `Number((/([0-9,]+) runs/.exec(text('.top')) ?? [0, '0'])[1].replaceAll(',', ''))`
  const before = Number(await page.evaluate(ended))
  // Spread the runs out, because a node drops events above its rate limit.
  const from = Date.now() + 2000
  const tasks = Array.from({ length: RUNS }, (_, i) => ({
    id: `${name}-${i}`,
    name: 'burst',
    at: from + 3 * i,
  }))
  await calls.scheduleEach(tasks)
  await until(async () => {
    const { done } = await calls.tasks({ name: 'burst' }).next()
    return done === true
  })
  await page.evaluate('new Promise(resolve => setTimeout(resolve, 2000))')
  const told = Number(await page.evaluate(ended)) - before
  // On a busy machine some events are dropped, and the dashboard reports that.
  console.log(`of ${RUNS} runs the page was told of ${told}`)
  assert.ok(told > RUNS / 5, `the page was told of ${told} runs only`)
}

async function sizeOf(page: Chromium): Promise<{ readonly heap: number; readonly elements: number }> {
  await page.evaluate('new Promise(resolve => setTimeout(resolve, 3000))')
  await page.ask('HeapProfiler.collectGarbage')
  const { usedSize } = await page.ask('Runtime.getHeapUsage')
  return {
    heap: Number(usedSize),
    elements: Number(await page.evaluate(`document.querySelectorAll('*').length`)),
  }
}

async function killed(page: Chromium, calls: HttpClient): Promise<void> {
  await page.evaluate(`location.hash = '#/mesh'`)
  await holds(
    page,
    `text('h1') === '4 nodes, no issues.' && document.querySelectorAll('.members tbody tr').length === 4`,
  )
  await expectAccessible(page, 'the mesh')
  nodes[0]?.kill()
  await holds(page, `text('.live').includes('(failover)')`)
  await holds(
    page,
    `text('h1').startsWith('3 of 4 nodes are live') && text('.needs').includes('Restart the node')`,
  )
  await expectAccessible(page, 'the mesh without a node')
  // The dashboard still receives events and performs actions.
  await page.evaluate(`location.hash = '#/tasks/heartbeat'`)
  await holds(page, `document.querySelectorAll('.runs li').length > 3`)
  const newest = `document.querySelector('.runs a').textContent`
  const seen = String(await page.evaluate(newest))
  await holds(page, `${newest} !== ${JSON.stringify(seen)}`)
  await page.evaluate(
    `[...document.querySelectorAll('.top .acts button')].find(each => each.textContent === 'Pause').click()`,
  )
  await holds(page, `text('.top').includes('The task is paused')`)
  assert.equal((await calls.task('heartbeat'))?.state, 'paused')
  // Signing in also works through another node.
  await click(page, '.frame', 'Sign out')
  await holds(page, `document.querySelector('#token') !== null`)
  await signIn(page, TOKEN)
  await holds(page, `text('.live').includes('(failover)')`)
}

/** Stops and restarts a standalone node. */
async function silent(page: Chromium): Promise<void> {
  const listen = `127.0.0.1:${await freePort()}`
  const url = `http://${listen}`
  const begin = (): void => {
    nodes.push(new NodeProcess({ dataDir: join(scratch, 'alone'), http: { listen, token: TOKEN } }, PROGRAM))
  }
  begin()
  const calls = new HttpClient({ url, token: TOKEN, timeoutMs: 60_000, repeatMs: 60_000 })
  const tasks = Array.from({ length: 50 }, (_, i) => ({ id: `hourly-${i}`, name: 'beat', every: '1h' }))
  await calls.scheduleEach([{ id: 'heartbeat', name: 'beat', every: '1s' }, ...tasks])
  page.origins.push(url)
  await page.show(url)
  await signIn(page, TOKEN)
  await holds(page, `text('h1') === '51 tasks, no issues.' && text('.live').startsWith('connected to')`)
  // All column headers stay above the rows, and runs are sorted by end time.
  await page.evaluate(`location.hash = '#/tasks'`)
  await holds(page, `document.querySelectorAll('.tasks tbody .id').length > 30`)
  await page.evaluate('scrollTo(0, 700)')
  await holds(
    page,
    `[...document.querySelectorAll('.tasks th')].every(each => each.getBoundingClientRect().top === 0)`,
  )
  await page.evaluate(`location.hash = '#/runs'`)
  const ends = `[...document.querySelectorAll('.past-runs .ended')].slice(1).map(each => each.textContent)`
  await holds(page, `${ends}.length > 5 && ${ends}.join() === ${ends}.sort().reverse().join()`)
  nodes.at(-1)?.kill()
  await holds(
    page,
    `text('.live') === 'disconnected, retrying' && text('.as-of').startsWith('No response since')`,
  )
  // Views opened during the outage also show their last known data.
  await page.evaluate(`location.hash = '#/tasks'`)
  await holds(page, `text('h1') === '51 tasks' && text('tbody').includes('heartbeat')`)
  await page.evaluate(`location.hash = '#/'`)
  await holds(page, `text('h1') === '51 tasks, no issues.' && text('.as-of') !== ''`)
  await expectAccessible(page, 'what was known of a node')
  begin()
  await holds(
    page,
    `text('.live').startsWith('connected to') && document.querySelector('.as-of, .trouble') === null`,
  )
}

/** Measures the size and CPU cost of the dashboard. */
async function measure(page: Chromium, url: string, file: string): Promise<void> {
  const html = readFileSync(file, 'utf8')
  const [, script = ''] = /<script type="module">(.*?)<\/script>/s.exec(html) ?? []
  console.log(`page: ${kib(gzipSync(html).length)} packed, its script ${kib(gzipSync(script).length)}`)
  const closed = await cpuShare()
  await page.show(url)
  await signIn(page, TOKEN)
  await holds(page, `document.querySelectorAll('.nodes li').length === 3`)
  const paints: number[] = []
  for (let i = 0; i < 5; i++) {
    await page.show(`${url}/?${i}`)
    await page.until(`performance.getEntriesByName('first-contentful-paint').length > 0`)
    paints.push(
      Number(await page.evaluate(`performance.getEntriesByName('first-contentful-paint')[0].startTime`)),
    )
  }
  console.log(`first paint: ${Math.round(paints.toSorted((a, b) => a - b)[2] ?? 0)} ms, the median of 5`)
  const open = await cpuShare()
  const words = (share: readonly number[]): string => share.map(each => `${each.toFixed(1)} %`).join(', ')
  console.log(
    `CPU of the three nodes without a page: ${words(closed)}; with one open at the first: ${words(open)}`,
  )
}

function kib(bytes: number): string {
  return `${Math.ceil(bytes / 1024)} KiB`
}

/** Returns each node's CPU usage in percent of one core, as reported by the kernel. */
async function cpuShare(): Promise<number[]> {
  const read = (): number[] =>
    nodes.map(({ child }) => {
      const fields = readFileSync(`/proc/${child.pid}/stat`, 'utf8').split(') ')[1]?.split(' ') ?? []
      // Ticks of 10 ms, in user and in system mode.
      return (Number(fields[11]) + Number(fields[12])) * 10
    })
  const before = read()
  await new Promise(resolve => setTimeout(resolve, MEASURED_MS))
  return read().map((ms, i) => ((ms - (before[i] ?? 0)) / MEASURED_MS) * 100)
}

async function until(holds_: () => Promise<boolean>): Promise<void> {
  for (let tries = 0; tries < 600; tries++) {
    if (await holds_()) return
    await new Promise(resolve => setTimeout(resolve, 100))
  }
  throw new Error('the mesh did not come about in a minute')
}
