/**
 * Plays an incident with 50,000 failures on three node processes, in a real browser. The operator finds the cause,
 * pauses the queue, retries one failure group and resumes the queue. A node is killed during the retry. Run with `node
 * test/dashboard/incident.ts`. `--failures N` changes the size, and `--pictures FOLDER` saves screenshots. Needs Chromium.
 */

import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { numberText } from '../../dashboard/parts/format.ts'
import { buildPage } from '../../scripts/dashboard.ts'
import { HttpClient } from '../../src/http/client.ts'
import { NO_TASKS, totalCounts } from '../../src/model/task/controls/queues.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, click, follow, holds, queueCount, signIn, write } from '../support/dashboard-helpers.ts'
import { freePort } from '../support/free-port.ts'
import { NodeProcess } from '../support/node-process.ts'

const { values: flags } = parseArgs({
  options: { failures: { type: 'string' }, pictures: { type: 'string' } },
})
const TOKEN = 'a-token-that-only-this-test-knows'
const PROGRAM = join(import.meta.dirname, 'incident-program.ts')
const WAIT_MS_MAX = 300_000
const TASKS_PER_REQUEST = 1000
const FAILURES = Number(flags.failures ?? 50_000)
/** Of every ten tasks, two have the same error in another handler, and three have another error in the same handler. */
const TASKS = Array.from({ length: FAILURES }, (_, order) => ({
  id: `order-${order}`,
  name: order % 10 < 2 ? 'receipt' : 'invoice',
  payload: { order, card: order % 10 >= 7 ? 'expired' : 'valid' },
  retry: false,
}))
const INVOICES = TASKS.filter(({ name }) => name === 'invoice')
const GROUP = INVOICES.filter(({ payload }) => payload.card === 'valid')
const GROUP_TEXT = numberText(GROUP.length)

assert.ok(chromiumPath, 'Install Chromium to run this test.')
await buildPage()
const page = await Chromium.open(chromiumPath)
const scratch = mkdtempSync(join(tmpdir(), 'carillon-incident-'))
const retriesFile = join(scratch, 'retries')
const nodes: NodeProcess[] = []
try {
  const urls = await startMesh()
  page.origins.push(...urls)
  const calls = new HttpClient({ url: urls.slice(1), token: TOKEN, timeoutMs: 60_000, repeatMs: 60_000 })
  await scheduleTasks(calls)
  await until('all tasks are dead', async () => totalCounts(await calls.queues()).dead === FAILURES)
  // From here on, the handlers succeed and record every run.
  writeFileSync(retriesFile, '')
  await page.show(urls[0] as string)
  await signIn(page, TOKEN)
  await findCause()
  await pauseQueue()
  await retryGroup(calls)
  await resumeQueue(calls)
  // Chromium logs each failed request to a dead or busy node, and a 404 for a failed task that has since completed.
  const expected =
    /404 \(Not Found\).*\/v1\/tasks\/order-|50[34] \(|ERR_CONNECTION_|ERR_INCOMPLETE_CHUNKED_ENCODING|ERR_EMPTY_RESPONSE/
  assert.deepEqual(
    page.complaints.filter(each => !expected.test(each)),
    [],
  )
} catch (error) {
  console.error(await page.evaluate('document.body.innerText.slice(0, 2000)').catch(() => ''))
  throw error
} finally {
  for (const node of nodes) node.kill()
  await page.close()
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 })
}
console.log(`${checkCount()} checks of an incident with ${numberText(FAILURES)} failures`)

/** Repeats the writes that a busy machine does not confirm in time. */
async function scheduleTasks(calls: HttpClient): Promise<void> {
  let pending = TASKS
  await until('all tasks are scheduled', async () => {
    const unconfirmed = []
    for (let from = 0; from < pending.length; from += TASKS_PER_REQUEST) {
      const tasks = pending.slice(from, from + TASKS_PER_REQUEST)
      const answers = await calls.scheduleEach(tasks)
      const rejected = answers.find(answer => 'error' in answer)
      if (rejected !== undefined) console.log(JSON.stringify(rejected))
      unconfirmed.push(...tasks.filter((_, i) => 'error' in (answers[i] as object)))
    }
    pending = unconfirmed
    return pending.length === 0
  })
}

async function findCause(): Promise<void> {
  await holds(page, `text('h1').startsWith('${numberText(FAILURES)} tasks, ${numberText(FAILURES)} dead.')`)
  await holds(page, `text('${queueCount('invoice', 'dead')}') === '${numberText(INVOICES.length)}'`)
  await picture('1-overview')
  await follow(page, queueCount('invoice', 'dead'))
  await holds(page, `text('h1') === '${numberText(INVOICES.length)} matching tasks'`)
  await holds(
    page,
    `text('.errors h3').startsWith('The template') && text('.errors p a') === '${GROUP_TEXT} tasks'`,
  )
  await holds(page, `text('tbody .id').includes('{"order":') && /template|card/.test(text('tbody .result'))`)
  await picture('2-cause')
}

async function pauseQueue(): Promise<void> {
  await follow(page, 'nav a')
  await click(page, '.queues tbody tr:first-child', 'Pause')
  await click(page, 'dialog', 'Pause queue')
  await holds(page, `text('.queues tbody th') === 'invoice paused'`)
}

async function retryGroup(calls: HttpClient): Promise<void> {
  await follow(page, queueCount('invoice', 'dead'))
  await click(page, '.errors', 'Retry all')
  // The rate leaves time to kill a node, however fast the machine is.
  await write(page, 'dialog [name=rate]', `${Math.ceil(GROUP.length / 10)}/s`)
  await holds(page, `text('dialog').includes('${GROUP_TEXT} tasks will be retried')`)
  await picture('3-count')
  await click(page, 'dialog', `Retry ${GROUP_TEXT} tasks`)
  await holds(page, `document.querySelector('dialog') === null`)
  await follow(page, 'nav a')
  let changed = 0
  await until('the retry is in progress', async () => {
    changed = (await calls.bulk.list())[0]?.changed ?? 0
    return changed >= GROUP.length / 4
  })
  assert.ok(changed < GROUP.length, 'the retry ended before a node could be killed')
  // This node serves the dashboard and has accepted the operation.
  nodes[0]?.kill()
  await holds(
    page,
    `text('.live').includes('(failover)') && text('.queues').includes('These counts are partial')`,
  )
  await holds(page, `text('.operations').includes('of ${GROUP_TEXT} tasks retried')`)
  await picture('4-node-killed')
  await until('the retry has ended', async () => (await calls.bulk.list())[0]?.endedAt != null)
  await holds(
    page,
    `text('.operations h3') === 'Bulk retry completed: ${GROUP_TEXT} of ${GROUP_TEXT} tasks retried'`,
  )
  await holds(page, `text('${queueCount('invoice', 'queued')}') === '${GROUP_TEXT}'`)
  assert.equal(retries().length, 0, 'a task ran while its queue was paused')
}

async function resumeQueue(calls: HttpClient): Promise<void> {
  await click(page, '.queues', 'Resume')
  await until('the group has run', async () => retries().length >= GROUP.length)
  await until('the queue is empty', async () => {
    const { queued, running } = totalCounts(await calls.queues())
    return queued + running === 0
  })
  assert.deepEqual(retries().sort(), GROUP.map(({ payload }) => String(payload.order)).sort())
  const dead = FAILURES - GROUP.length
  assert.deepEqual(totalCounts(await calls.queues()), { ...NO_TASKS, dead })
  await holds(page, `text('h1').startsWith('${numberText(dead)} tasks, ${numberText(dead)} dead')`)
  await picture('5-resumed')
}

/** Returns the order number of every run since the handlers were fixed. */
function retries(): string[] {
  return readFileSync(retriesFile, 'utf8').split('\n').slice(0, -1)
}

/** Resolves with the URLs of the APIs, once the first node knows them all. */
async function startMesh(): Promise<string[]> {
  for (const nodeName of ['a', 'b', 'c']) {
    const peers = { listen: `127.0.0.1:${await freePort()}`, join: nodes.map(({ said }) => said.address) }
    const own = {
      nodeName,
      retriesFile,
      dataDir: join(scratch, nodeName),
      http: { listen: '127.0.0.1:0', token: TOKEN },
    }
    const node = new NodeProcess(
      { ...own, ...peers, mesh: { secret: 'what only these nodes know' } },
      PROGRAM,
    )
    nodes.push(node)
    await until(`node ${nodeName} has started`, async () => node.said.url !== undefined)
  }
  const urls = nodes.map(({ said }) => said.url as string)
  const first = new HttpClient({ url: urls[0] as string, token: TOKEN, timeoutMs: 60_000, repeatMs: 60_000 })
  await until('the mesh has formed', async () => {
    const members = (await first.members()).filter(member => member.urls.length > 0)
    return members.length === urls.length && (await first.status()).mesh?.ranges.belowReplicas === 0
  })
  return urls
}

async function until(what: string, isTrue: () => Promise<boolean>): Promise<void> {
  for (const deadline = Date.now() + WAIT_MS_MAX; !(await isTrue()); await sleep(500))
    assert.ok(Date.now() < deadline, `timed out waiting until ${what}`)
  console.log(`${Math.round(performance.now() / 1000)} s: ${what}`)
}

async function picture(name: string): Promise<void> {
  if (flags.pictures === undefined) return
  const { data } = await page.ask('Page.captureScreenshot')
  writeFileSync(join(flags.pictures, `${name}.png`), String(data), 'base64')
}
