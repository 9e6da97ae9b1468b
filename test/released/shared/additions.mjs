/** The state that 0.4.0 added: its tasks, its handlers and its limits. */

import { AGES, FAR, hashOf, LINE_LENGTH } from './contents.mjs'

/** The keys `trace`, `origin` and `taskKey` are also names of stored fields. */
export const META = {
  requestId: 'r-17',
  note: 'Grüße "quoted" \\ }',
  trace: 'a',
  origin: 'cli',
  taskKey: 'b',
}
export const KEYED = {
  name: 'echo',
  key: 'invoice "17" ü',
  keyTtl: '30 days',
  tenant: 'shop',
  meta: META,
  at: FAR,
  keep: AGES,
}
/** The node's `meta` function adds a key to this task. */
export const AMBIENT = { id: 'ambient', name: 'echo', meta: { own: 'yes' }, at: FAR }

export const NEW_TASKS = [
  { id: 'meta', name: 'meta', meta: META },
  { id: 'searched', name: 'silent', payload: { customer: 'cust-5' }, meta: { requestId: 'r-18' } },
  { id: 'loop:failed', name: 'loop', payload: 'throws', retry: false },
  { id: 'orders', name: 'echo', cron: '0 0,12 1 6 *' },
  { id: 'prices', name: 'echo', cron: '0 0,12 1 6 *' },
  { id: 'per', name: 'period', when: { all: ['orders', 'prices'], per: 'day' }, tz: 'Europe/Paris' },
  { id: 'any', name: 'echo', payload: 'one is done', when: { any: ['rates', 'quartz'] } },
  { id: 'quiet-hours', name: 'echo', at: FAR, only: 'office' },
  { id: 'deadline', name: 'echo', cron: '0 2 * * *', start: FAR, tz: 'Europe/Paris', doneBy: '06:00' },
  {
    id: 'strict:paused',
    name: 'echo',
    payload: 'resumed',
    cron: '0 7 * * *',
    start: FAR,
    guarantee: 'at-most-once',
  },
].map(task => ({ keep: AGES, ...task }))

/** These runs are in their handlers when the node is killed. */
export const INTERRUPTED = [
  { id: 'loop:interrupted', name: 'loop', payload: 'hangs' },
  { id: 'once:interrupted', name: 'once', guarantee: 'at-most-once' },
].map(task => ({ keep: AGES, ...task }))

/** One commit of about 270 KB, which a data directory stores in its value log. Every line differs. */
export const BULKY = [0, 1, 2].map(n => ({
  ...{ id: `bulky:${n}`, name: 'hash', at: FAR, keep: AGES },
  payload: Array.from({ length: 90 }, (_, i) => `${n} ${i} ü ${'-'.repeat(LINE_LENGTH)}\n`).join(''),
}))

export const LIMITS = { partner: { name: 'partner', rate: '500/s' }, bank: { name: 'bank', rate: '400/s' } }

/** The backfill options that select one occurrence of `orders` or `prices`. */
export const occurrence = (year, hour) => ({
  since: Date.UTC(year, 5, 1, hour) - 60_000,
  until: Date.UTC(year, 5, 1, hour) + 60_000,
})

export const [ROWS, PAGE_SIZE, STOPS_AT] = [30, 10, 14]
const fetchPage = ({ from } = { from: 0 }) => ({
  items: Array.from({ length: PAGE_SIZE }, (_, i) => ({ id: from + i })),
  cursor: from + PAGE_SIZE < ROWS ? { from: from + PAGE_SIZE } : undefined,
})

/** Takes the same arguments as `handlersOf` in contents.mjs. */
export function newHandlersOf(deploy, did) {
  const forever = () => new Promise(() => undefined)
  return {
    filler: () => undefined,
    silent: () => undefined,
    hash: run => hashOf(run.payload),
    period: run => void did(`period ${new Date(run.scheduledAt).toISOString()}`),
    inherits: run => run.meta,
    meta: async run => {
      await run.waitFor('go')
      return [run.meta, ...(await run.all([{ name: 'inherits' }]))]
    },
    once: run => {
      did(run.taskId)
      if (deploy === 'first') return forever()
    },
    loop: async run => {
      for await (const { id } of run.each('rows', fetchPage)) {
        did(`${run.taskId} ${id}`)
        if (deploy !== 'first' || id !== STOPS_AT) continue
        if (run.payload === 'throws') throw new Error('the row is locked')
        await forever()
      }
    },
  }
}
