/** What lies in the stored data: make.mjs writes it, data.mjs has it opened. Schedules begin on Saturday, 1 January 2050. */

export const CALENDARS = {
  france: {
    dates: ['2050-01-04 Fête', '2050-07-14T10:00Z..2050-07-14T11:00Z', '2050-12-24..2050-12-26 Noël'],
    tz: 'Europe/Paris',
  },
  office: { hours: 'mon-fri 09:00-17:00' },
}
export const WHY = 'the database moves'

const of2050 = { name: 'echo', start: Date.UTC(2050, 0, 1), misfire: 'all' }
const never = { name: 'echo', start: Date.UTC(2060, 0, 1), cron: '@yearly' }

/** Each with its instants of the first week: day, and time in UTC. */
export const WEEK = [
  [
    {
      id: 'rule',
      rrule: 'FREQ=DAILY;INTERVAL=2;BYHOUR=9;BYMINUTE=0 EXDATE:20500103 RDATE:20500104T170000',
      tz: 'Europe/Paris',
    },
    '01T08:00 04T16:00 05T08:00 07T08:00',
  ],
  [{ id: 'weekday', cron: '0 9 2W * *' }, '03T09:00'],
  [{ id: 'except', cron: '0 9 3-5 * *', except: 'france' }, '03T09:00 05T09:00'],
  [{ id: 'next', cron: '0 9 4 * *', except: 'france', otherwise: 'next' }, '05T09:00'],
  [{ id: 'previous', cron: '0 9 4 * *', except: 'france', otherwise: 'previous' }, '03T09:00'],
  [{ id: 'only', cron: '0 12,18 1-4 * *', only: 'office' }, '03T12:00 04T12:00'],
  [{ id: 'skipping', cron: '0 9 * * *', guarantee: 'exactly-once' }, '01T09:00 04T09:00 06T09:00 07T09:00'],
].map(([task, instants]) => ({ task: { ...of2050, ...task }, instants }))

export const SKIPS = ['2050-01-02..2050-01-03', '2050-01-05T09:00']

export const OTHERS = [
  { ...of2050, id: 'spread', cron: '0 9 6 * *', jitter: 'auto' },
  { ...never, id: 'first:done', first: 'now' },
  { id: 'past', name: 'echo', cron: '0 9 1 6 *', misfire: 'skip' },
  { ...never, id: 'load' },
  { ...never, id: 'rates' },
  { id: 'report', name: 'echo', when: { all: ['load', 'rates'] } },
  { id: 'order', name: 'order' },
  { id: 'order:told', name: 'order' },
  { id: 'order:early', name: 'order', at: Date.UTC(2050, 0, 2) },
]

/** It is made in the freeze. */
export const OWED = { ...never, id: 'first:owed', first: 'now' }

/** Of `past`: the first two years are backfilled, the others wait for the end of the freeze. */
export const DONE_YEARS = { since: '2020-01-01', until: '2021-12-31' }
export const ALL_YEARS = { since: '2020-01-01', until: '2023-12-31' }

/** `did` is told of each run of `echo`, and of each step that is done. */
export const handlersOf = (did = () => undefined) => ({
  echo: run => void did(run.taskId.split('/')[0], run),
  order: async run => {
    const charge = await run.step('charge', () => {
      did(`${run.taskId} charge`, run)
      return { paid: 7 }
    })
    return { charge, note: await run.waitFor('note'), answer: await run.waitFor('approved') }
  },
})
