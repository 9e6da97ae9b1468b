/**
 * Uses the dashboard as a person does: key by key, with double clicks and with two tabs. Each edit compares the whole
 * stored task. Run with `node test/dashboard/editing.ts`. Needs Chromium (`apt-get install chromium`).
 */

import assert from 'node:assert/strict'
import { buildPage } from '../../scripts/dashboard.ts'
import {
  createNode,
  defineHandler,
  type Handlers,
  type Node,
  type Run,
  type TaskOptions,
} from '../../src/index.ts'
import { Chromium, chromiumPath } from '../support/chromium.ts'
import {
  checkCount,
  click,
  doubleClick,
  expectAccessible,
  follow,
  holds,
  signIn,
  typeKeys,
  write,
} from '../support/dashboard-helpers.ts'
import { eventually } from '../support/loopback-nodes.ts'
import '../support/bundled-threads.ts'

const TOKEN = 'a-token-that-only-this-test-knows'
const YEAR = new Date().getUTCFullYear() + 2
const STALE = `text('.trouble').includes('Nothing was saved')`

const handlers: Handlers = {
  report: () => 'ok',
  patient: defineHandler({ retry: { max: 10 }, timeout: '2m' }, () => 'ok'),
  mail: ({ payload }: Run) => {
    if (payload !== null) throw Object.assign(new Error('no such user'), { retryable: false })
  },
}

if (chromiumPath === undefined) throw new Error('Chromium is not there: install it')
await buildPage()
const node: Node<Handlers> = await createNode({
  store: 'memory',
  http: { listen: '127.0.0.1:0', token: TOKEN },
  log: false,
  handlers,
})
const url = node.http?.url as string
const page = await Chromium.open(chromiumPath)
try {
  page.origins.push(url)
  await page.show(url)
  await signIn(page, TOKEN)
  await editsKeepTheRest()
  await previewMatchesTask()
  await staleForms()
  await hiddenErrors()
  await doubleClicks()
  await dialogs()
  await signingOut()
  // Chromium logs the rejected calls and the requests for finished tasks.
  assert.deepEqual(
    page.complaints.filter(each => !/status of (?:400|404|409) /.test(each)),
    [],
  )
} catch (error) {
  console.error(`FAILED: ${error instanceof Error ? error.stack : String(error)}`)
  process.exitCode = 1
} finally {
  await page.close()
  await node.close({ graceMs: 0 })
}
console.log(`${checkCount()} looks at edits, double clicks and tabs`)

async function create(options: object): Promise<string> {
  return (await node.schedule({ name: 'report', ...options } as TaskOptions)).id
}

/** Returns the task without the fields that follow from any change. */
async function stored(id: string) {
  const {
    version: _,
    nextAt: _next,
    rescheduledAt: _at,
    ...task
  } = (await node.task(id)) ?? assert.fail(`no task ${id}`)
  return task
}

async function open(view: string, id: string): Promise<void> {
  await page.evaluate(`location.hash = '#/mesh'`)
  await holds(page, `document.querySelector('.making, .task') === null`)
  await page.evaluate(`location.hash = '#/${view}/${id}'`)
  await holds(page, `document.querySelector('.making, .task') !== null`)
}

async function openForm(id: string): Promise<void> {
  await open('schedule', id)
  await follow(page, '.making form > details > summary')
}

async function save(): Promise<void> {
  await doubleClick(page, 'form', 'Save', `document.querySelector('.task .top .acts') !== null`)
}

async function editsKeepTheRest(): Promise<void> {
  const id = await create({
    ...{
      key: 'k',
      keyTtl: '1d',
      tenant: 'acme',
      meta: { trace: '1' },
      tags: ['Acme, Inc.', 'x'],
      payload: { to: 'ann' },
    },
    ...{ every: '1d', anchor: `${YEAR}-01-01T00:00:07Z`, end: `${YEAR}-12-01T00:00:00.250Z` },
    ...{
      retry: { max: 3, jitter: false },
      keep: { age: '1d', runs: 5 },
      misfire: { kind: 'all', max: 3, after: '5m' },
    },
  })
  const before = await stored(id)
  const { policy, schedule } = before
  await openForm(id)
  const typed = { every: '2d', attempts: '4', timeout: '1h30m', priority: '-50', keep: '2d' }
  for (const [field, text] of Object.entries(typed)) await typeKeys(page, `#of-${field}`, text)
  await save()
  assert.deepEqual(await stored(id), {
    ...before,
    schedule: { ...schedule, everyMs: 172_800_000 },
    policy: {
      ...policy,
      retry: { ...policy.retry, max: 4 },
      timeoutMs: 5_400_000,
      priority: -50,
      keep: { ...policy.keep, ageMs: 172_800_000 },
    },
  })
  await holds(page, `/key.*k.*tenant.*acme.*priority.*-50/.test(text('.facts'))`)

  await page.evaluate(`location.hash = '#/tasks'`)
  await typeKeys(page, '.filters label:nth-of-type(4) input', 'Acme, Inc.')
  await holds(page, `text('h1') === '1 matching task'`)

  await create({ id: 'patient', name: 'patient', after: '1d' })
  await openForm('patient')
  await holds(
    page,
    `document.querySelector('#of-attempts').value === '10' && document.querySelector('#of-timeout').value === '2m'`,
  )
}

async function previewMatchesTask(): Promise<void> {
  const times = `[...document.querySelectorAll('aside .at')].map(each => each.textContent)`
  await create({
    id: 'twice',
    cron: '0 9 1 * *',
    start: `${YEAR}-01-01T00:00:00Z`,
    tz: 'Asia/Tokyo',
    max: 2,
    jitter: '1h',
  })
  await node.skip('twice')
  await openForm('twice')
  await typeKeys(page, '#of-cron', '0 11 1 * *')
  const previewed = (await page.evaluate(times)) as string[]
  assert.deepEqual(
    previewed.map(time => time.slice(0, 5)),
    ['1 Feb', '1 Mar'],
  )
  await save()
  await holds(page, `text('aside').includes('Times in Asia/Tokyo')`)
  assert.deepEqual(await page.evaluate(times), previewed)
}

async function staleForms(): Promise<void> {
  await create({ id: 'shared', after: '1d', payload: 1 })
  await openForm('shared')
  await typeKeys(page, '#of-priority', '5')
  await page.show(`${url}/#/schedule/shared`)
  await typeKeys(page, '#of-payload', '2')
  await save()
  const saved = await stored('shared')
  await page.switchTab()
  // A form that reloaded its task in this time would save its old fields under the new version.
  await page.evaluate('new Promise(done => setTimeout(done, 1000))')
  await click(page, 'form', 'Save')
  await holds(page, STALE)
  await expectAccessible(page, 'a stale form')
  assert.deepEqual(await stored('shared'), saved)

  await click(page, 'form', 'Reload the form')
  await holds(page, `document.querySelector('#of-payload')?.value === '2'`)
  await typeKeys(page, '#of-payload', '3')
  await node.cancel('shared')
  await click(page, 'form', 'Save')
  await holds(page, STALE)
  assert.equal(await node.task('shared'), null)

  await create({ id: 'dead', name: 'mail', payload: 'ann' })
  await node.result('dead')
  await page.evaluate(`location.hash = '#/schedule/dead'`)
  await holds(page, `text('main').includes('Retry it instead') && document.querySelector('form') === null`)
}

async function hiddenErrors(): Promise<void> {
  await create({ id: 'daily', cron: '0 9 1 1 *' })
  const before = await stored('daily')
  await open('schedule', 'daily')
  await write(page, '#of-end', '2020-01-01T00:00')
  await click(page, 'form', 'Save')
  await holds(page, `document.activeElement.id === 'of-end' && text('#hint-end').startsWith('End time is')`)
  assert.deepEqual(await stored('daily'), before)

  await open('schedule', '')
  await typeKeys(page, '#of-name', 'report')
  await typeKeys(page, '#of-retryMaxDelay', '10')
  await write(page, 'fieldset:nth-of-type(3) select', 'fixed')
  await click(page, 'form', 'Create task')
  await holds(page, `document.activeElement.id === 'of-retryMaxDelay'`)
  await typeKeys(page, '#of-retryMaxDelay', '1h30m')
  await doubleClick(page, 'form', 'Create task', `document.querySelector('.task .top .acts') !== null`)
  const created = await Array.fromAsync(node.tasks({ tag: 'by-hand' }))
  assert.deepEqual(
    created.map(({ policy }) => policy.retry.maxDelayMs),
    [5_400_000],
  )
}

async function doubleClicks(): Promise<void> {
  const idle = (words: string): string =>
    `text('.said') === '${words}' && document.querySelector('[aria-busy=true]') === null`
  await open('tasks', 'daily')
  await doubleClick(page, '.top', 'Run now', idle('Run triggered'))
  await doubleClick(page, 'aside', 'Skip next run', idle('Next run skipped'))
  await doubleClick(page, '.top', 'Pause', `${idle('Task paused')} && text('.top .acts').includes('Resume')`)
  assert.equal((await stored('daily')).state, 'paused')
  await doubleClick(page, '.top', 'Resume', `${idle('Task resumed')} && text('.top .acts').includes('Pause')`)
  const { state, schedule } = await stored('daily')
  assert.deepEqual(
    [state, 'skips' in schedule && schedule.skips?.length, (await node.runs('daily')).length],
    ['scheduled', 1, 1],
  )

  await open('tasks', 'dead')
  await doubleClick(page, '.top', 'Retry', idle('Run retried'))
  assert.equal((await node.result('dead')).attempt, 2)
  await holds(page, `text('.why').includes('2 attempts')`)
  await doubleClick(
    page,
    '.card',
    'Edit and retry',
    `document.querySelector('dialog textarea')?.value === '"ann"'`,
  )
  await write(page, 'dialog textarea', '')
  await doubleClick(page, 'dialog', 'Retry', `document.querySelector('dialog') === null`)
  await eventually(async () => (await node.runs('dead'))[0]?.state === 'completed', 'the run gets no payload')
}

async function dialogs(): Promise<void> {
  await open('tasks', 'daily')
  await doubleClick(page, '.top', 'Cancel', `document.querySelector('dialog[open]') !== null`)
  await page.evaluate(`document.querySelector('dialog').close()`)
  await holds(page, `document.querySelector('dialog') === null`)
  await page.evaluate(`document.querySelector('.top .acts > button:last-of-type').focus()`)
  await click(page, '.top', 'Cancel')
  await holds(page, `document.activeElement.textContent === 'Close'`)
  await click(page, 'dialog', 'Close')
  await holds(page, `document.activeElement.textContent === 'Cancel'`)
  assert.equal((await stored('daily')).state, 'scheduled')

  await node.setLimit('patient', { concurrency: 7, for: '1h' })
  await page.evaluate(`location.hash = '#/'`)
  await holds(page, `text('[aria-labelledby=limits]').includes('7 at a time')`)
  await click(page, '.queues tr:has(a[href$="name=patient"])', 'Concurrency')
  await click(page, 'dialog', 'Apply')
  await holds(page, `text('.said').startsWith('At most 7 runs of patient')`)
  const [limit] = (await node.status()).limits ?? []
  assert.deepEqual([limit?.concurrency, typeof limit?.concurrencyChangedUntil], [7, 'number'])
  await click(page, '.queues', 'Pause')
  await typeKeys(page, 'dialog [name=for]', 'banana')
  await click(page, 'dialog', 'Pause queue')
  await holds(page, `text('dialog .bad').startsWith('Duration is')`)
  await click(page, 'dialog', 'Close')
}

async function signingOut(): Promise<void> {
  const isSignedOut = `document.querySelector('#token') !== null`
  await click(page, '.frame', 'Sign out')
  await page.switchTab()
  await holds(page, `${isSignedOut} && sessionStorage.length === 0`)
  await page.reload()
  await holds(page, isSignedOut)

  // A tab that has left the dashboard misses the sign-out, and still stores the administrator's token.
  await signIn(page, TOKEN)
  await holds(page, `text('.frame').includes('Sign out')`)
  const administrator = await page.evaluate('JSON.stringify(sessionStorage)')
  await click(page, '.frame', 'Sign out')
  await holds(page, isSignedOut)
  await page.switchTab()
  const { key: token } = await node.keys.add({ name: 'ann', role: 'viewer' })
  await signIn(page, token)
  await holds(page, `text('.frame').includes('Sign out')`)
  await page.switchTab()
  await page.evaluate(`Object.assign(sessionStorage, ${administrator})`)
  await page.reload()
  await holds(page, `text('.frame').includes('Sign out')`)
  assert.deepEqual(await page.evaluate('Object.values(sessionStorage).map(each => JSON.parse(each).token)'), [
    token,
  ])
}
