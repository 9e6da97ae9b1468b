/** The state in every archive since 0.3.0, and its handlers. */

import { createHash } from 'node:crypto'

export const FAR = Date.UTC(2050, 0, 1)
export const AGES = '2000 weeks'
export const SECRET = 'what only these nodes know'
export const encryption = { keys: ['a key that protects nothing but test data'] }

export const CALENDARS = {
  closed: { dates: ['2050-12-25 Weihnachten 🎄', '2050-12-23', '2050-01-03..2050-01-04'], hours: 'sat,sun' },
  office: { hours: 'mon-fri 09:00-17:00', tz: 'Asia/Tokyo' },
  fair: {
    ics: 'BEGIN:VCALENDAR\nBEGIN:VEVENT\nUID:1\nDTSTART;VALUE=DATE:20500110\nDTEND;VALUE=DATE:20500112\nSUMMARY:Fair\nEND:VEVENT\nEND:VCALENDAR\n',
  },
}

/** Tasks that are not due before 2050. */
export const RECURRING = [
  {
    id: 'rrule',
    rrule: 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9',
    tz: 'Europe/Paris',
    payload: { greeting: 'Grüße' },
  },
  {
    id: 'rrule:dates',
    rrule: 'DTSTART:20500107T090000 RRULE:FREQ=DAILY;COUNT=5 EXDATE:20500107 RDATE:20500120T170000',
  },
  { id: 'quartz', cron: '0 9 15W * *', guarantee: 'exactly-once' },
  { id: 'except', cron: '0 9 * * *', except: ['closed', 'fair'] },
  { id: 'previous', cron: '0 9 10 * *', except: ['closed', 'fair'], otherwise: 'previous' },
  { id: 'only', every: '6h', only: 'office', otherwise: 'next' },
  { id: 'skips', cron: '30 2 * * *' },
  { id: 'quiet', cron: '0 3 * * *', jitter: 'auto' },
  { id: 'first', cron: '0 4 * * *', first: 'now', max: 3 },
  { id: 'load', cron: '0 5 * * *' },
  { id: 'rates', cron: '0 6 * * *' },
].map(task => ({ name: 'echo', start: FAR, keep: AGES, ...task }))

/** Tasks that have started, or wait for something other than the clock. */
export const OTHERS = [
  { id: 'report', name: 'echo', payload: 'both are done', when: { all: ['load', 'rates'] } },
  { id: 'over', name: 'echo', every: '1h', first: 'now', max: 1 },
  { id: 'named', name: 'named' },
  { id: 'sleeps', name: 'sleeps' },
  { id: 'large', name: 'large' },
  { id: 'held', name: 'changed' },
  { id: 'held:as-it-is', name: 'changed' },
  { id: 'strict:done', name: 'follows', guarantee: 'exactly-once' },
  { id: 'strict:parent', name: 'parent', guarantee: 'exactly-once' },
].map(task => ({ keep: AGES, ...task }))

/** Paused and backfilled. Only the check has its handler, so the backfill waits. */
export const PAST = { id: 'past', name: 'past', cron: '0 0 1 1 *' }
export const BACKFILL = { since: '2021-01-01', until: '2023-01-01' }

/** An archive that was written with SHORT_LINES has no large values. */
export const LINE_LENGTH = process.env.SHORT_LINES === 'true' ? 1 : 1000

/** About 280 KB: more than one record holds. Every line differs, so a lost or swapped piece shows. */
export const LARGE = Array.from({ length: 280 }, (_, i) => `${i} ü ${'.'.repeat(LINE_LENGTH)}\n`).join('')
export const hashOf = text => createHash('sha256').update(text).digest('hex')

/**
 * The handlers of three deploys: `first` starts the runs, `second` renames a step so that runs are held, and `last` is that of the check.
 * `did` is called for each step that executes. `interrupted` names the handler that runs when the node is killed.
 */
export function handlersOf(deploy, did = () => undefined, interrupted = 'interrupted') {
  const noted = (run, name, result) => () => {
    did(`${run.taskId} ${name}`)
    return result
  }
  const changed = {
    first: async run => [await run.step('charge', noted(run, 'charge', 'old')), await run.waitFor('go')],
    second: async run => [await run.step('pay', noted(run, 'pay', 'new')), await run.waitFor('go')],
    last: async run => [
      await run.step('pay', noted(run, 'pay', 'new'), { was: 'charge' }),
      await run.waitFor('go'),
    ],
  }
  const handlers = {
    echo: run => run.payload,
    changed: changed[deploy],
    named: async run => {
      const quote = await run.step('quote', noted(run, 'quote', { sum: 7 }))
      await run.sleep(1, { name: 'a short nap' })
      const early = await run.waitFor('answer', { name: 'first answer' })
      return { quote, early, late: await run.waitFor('answer', { name: 'second answer', timeout: AGES }) }
    },
    sleeps: async run => {
      await run.step('book', noted(run, 'book', 'car 7'), { undo: car => did(`undo ${car}`) })
      await run.sleep(await run.step('length', () => FAR - Date.now()), { name: 'until 2050' })
    },
    large: async run => {
      const text = await run.step('fetch', noted(run, 'fetch', LARGE))
      await run.waitFor('go')
      return hashOf(text)
    },
    follows: run => {
      return run.schedule({ name: 'echo', payload: 'follows', at: FAR, guarantee: 'exactly-once' })
    },
    parent: async run => {
      await run.step('announce', () => run.schedule({ name: 'echo', payload: 'of a step', at: FAR }))
      const children = [
        { name: 'echo', payload: 'quick' },
        { name: 'child', guarantee: 'exactly-once' },
      ]
      return run.all(children, { name: 'children' })
    },
    child: async run => [await run.step('begin', noted(run, 'begin', 'begun')), await run.waitFor('go')],
    [interrupted]: async run => {
      const text = await run.step('fetch', noted(run, 'fetch', LARGE.slice(0, 1000)))
      run.schedule({ name: 'echo', payload: deploy, at: FAR, tags: [interrupted] })
      return deploy === 'last' ? hashOf(text) : new Promise(() => undefined)
    },
  }
  const past = run => did(`past ${new Date(run.scheduledAt).getUTCFullYear()} ${run.backfilled}`)
  return deploy === 'last' ? { ...handlers, past } : handlers
}

/** Fields that hold prose, describe the process rather than the data, or are opaque. */
const UNSTABLE = new Set(['text', 'stack', 'worker', 'record'])
const stable = value =>
  JSON.parse(JSON.stringify(value, (key, each) => (UNSTABLE.has(key) ? undefined : each)))

/** The node's view of the data. */
export async function answersOf(node, ids) {
  const answers = { calendars: await node.calendars.list(), tasks: {}, runs: {} }
  for (const id of ids) {
    answers.tasks[id] = await node.task(id)
    answers.runs[id] = await node.runs(id)
  }
  return stable(answers)
}
