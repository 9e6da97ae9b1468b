/**
 * Checks the dashboard's statements about failures, rollbacks, backlogs and long lists. Run with `node
 * test/dashboard/statements.ts`. Needs Chromium (`apt-get install chromium`).
 */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { buildPage } from '../../scripts/dashboard.ts'
import { createNode, defineHandler, type Handlers, type Node, type Run } from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import { checkCount, click, expectAccessible, follow, holds, signIn } from '../support/dashboard-helpers.ts'
import '../support/bundled-threads.ts'

const TOKEN = 'a-token-that-only-this-test-knows'

const handlers: Handlers = {
  call: ({ payload }: Run<string>) => {
    if (payload !== 'fixed')
      throw new TypeError('fetch failed', { cause: Object.assign(new Error('x'), { code: payload }) })
  },
  order: async (run: Run) => {
    await run.step('charge', () => 1, { undo: () => {} })
    await run.sleep('1h')
  },
  slow: defineHandler({ concurrency: 1 }, ({ signal }: Run) => once(signal, 'abort')),
}

if (chromiumPath === undefined) throw new Error('Chromium is not there: install it')
await buildPage()
const node: Node<Handlers> = await createNode({
  store: 'memory',
  http: { listen: '127.0.0.1:0', token: TOKEN },
  log: false,
  handlers,
})
const page = await Chromium.open(chromiumPath)
try {
  page.origins.push(node.http?.url as string)
  await page.show(node.http?.url as string)
  await signIn(page, TOKEN)
  await node.schedule(
    Array.from({ length: 700 }, (_, i) => ({
      id: `slow-${i}`,
      name: 'slow',
      payload: { customer: `c${i}` },
    })),
  )
  await failureGroups()
  await retryingTasks()
  await rollback()
  await longLists()
  await longNames()
  await page.evaluate(`location.hash = '#/'`)
  await holds(page, `text('.needs').includes('The queue slow is not draining')`)
  // Chromium logs the requests for finished tasks.
  assert.deepEqual(
    page.complaints.filter(each => !/status of 404 /.test(each)),
    [],
  )
} catch (error) {
  console.error(`FAILED: ${error instanceof Error ? error.stack : String(error)}`)
  process.exitCode = 1
} finally {
  await page.close()
  await node.close({ graceMs: 0 })
}
console.log(`${checkCount()} looks at the dashboard's statements`)

async function fail(id: string, payload: string): Promise<void> {
  await node.schedule({ id, name: 'call', payload, retry: false })
  await node.result(id)
}

async function failureGroups(): Promise<void> {
  await fail('dns', 'ENOTFOUND')
  await fail('refused', 'ECONNREFUSED')
  await page.evaluate(`location.hash = '#/runs'`)
  await holds(page, `/code ECONNREFUSED.*code ENOTFOUND/.test(text('.errors'))`)
  await follow(page, '.errors li:last-child p a')
  await holds(page, `text('tbody').includes('dns') && !text('tbody').includes('refused')`)
  await page.evaluate(`location.hash = '#/runs?name=order'`)
  await holds(page, `document.querySelector('.failures') === null`)

  await node.result(await node.retry('dns', { payload: 'fixed' }))
  await page.evaluate(`location.hash = '#/runs?state=failed&task=dns'`)
  await follow(page, 'tbody .id a')
  await holds(
    page,
    `text('.note').includes('earlier outcome') && text('.why').includes('failed permanently')`,
  )
  await holds(page, `text('.wide > details').includes('ENOTFOUND')`)
  await expectAccessible(page, 'an earlier outcome')
  await follow(page, '.note a')
  await holds(
    page,
    `/started on time.* and completed/.test(text('.why')) && text('.wide > details').includes('fixed')`,
  )

  await page.evaluate(`location.hash = '#/runs?q=EPIPE'`)
  await holds(page, `text('.nothing') === 'No runs match the filters.'`)
  await fail('late', 'EPIPE')
  await holds(page, `text('tbody mark') === 'EPIPE'`)
  await expectAccessible(page, 'a search match')
}

async function retryingTasks(): Promise<void> {
  const retry = { kind: 'fixed', base: '1h' } as const
  await node.schedule(
    Array.from({ length: 12 }, (_, i) => ({ name: 'call', payload: i < 9 ? 'ETIMEDOUT' : 'EPROTO', retry })),
  )
  await page.evaluate(`location.hash = '#/'`)
  await holds(page, `text('.needs').includes('12 tasks wait for a retry')`)
  await follow(page, '.needs a[href$=retrying]')
  await holds(page, `/ETIMEDOUT.*9 tasks.*EPROTO.*3 tasks/.test(text('.errors'))`)
  await click(page, '.errors', 'Retry now')
  await holds(page, `text('dialog').includes('errors like "fetch failed (code ETIMEDOUT)"')`)
  await click(page, 'dialog', 'Retry 9 tasks')
  await holds(page, `text('.operations').includes('9 of 9 tasks retried')`)
}

async function rollback(): Promise<void> {
  await node.schedule({ id: 'order', name: 'order' })
  await page.evaluate(`location.hash = '#/tasks/order'`)
  await holds(page, `text('.why').includes('sleeping')`)
  await node.cancel('order')
  await holds(
    page,
    `text('.top').includes('This task was cancelled') && text('.wide').includes('undo charge')`,
  )
  await holds(page, `text('.why').includes('has ended. Steps that are now undone: "charge"')`)
  await follow(page, '.card h3 a')
  await holds(
    page,
    `text('.why').includes('This clean-up task has ended') && !text('.why').includes('cancelled')`,
  )
}

async function longLists(): Promise<void> {
  await page.evaluate(`location.hash = '#/tasks?name=slow&sort=task'`)
  await holds(page, `text('h1') === '700 matching tasks' && /^slow-0 .*slow-1 .*slow-2 /.test(text('tbody'))`)
  await page.evaluate('scrollTo(0, 25_000)')
  await follow(page, 'a[href$=slow-610]')
  await holds(page, `text('h1') === 'slow-610' && scrollY === 0`)
  await page.evaluate('history.back()')
  await holds(page, 'scrollY === 25_000')
  await node.cancel('slow-5')
  await holds(page, `text('h1') === '699 matching tasks' && scrollY > 24_900`)
}

async function longNames(): Promise<void> {
  const long = 'x'.repeat(100)
  node.handle(long, () => {})
  await node.schedule({ id: long, name: long, cron: '0 9 * * *', tags: [long.slice(40)] })
  await node.setLimit(long, { concurrency: 3 })
  for (const view of ['', `tasks?name=${long}`, `tasks/${long}`, `schedule/${long}`, 'forecast']) {
    await page.evaluate(`location.hash = '#/mesh'`)
    await holds(page, `text('h1') === 'Standalone node'`)
    await page.evaluate(`location.hash = '#/${view}'`)
    await holds(
      page,
      `text('main').includes('${long}') && (location.hash !== '#/' || text('#limits') !== '')`,
    )
    for (const width of [390, 1024]) {
      await page.picture(width)
      await holds(page, `document.documentElement.scrollWidth <= ${width}`)
    }
  }
}
