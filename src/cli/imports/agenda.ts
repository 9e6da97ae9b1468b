/**
 * Imports Agenda jobs from mongoexport output, which has one document per line or an array. The job name becomes the
 * handler name.
 */

import { isObject } from '../../lib/json.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { parseCronParserDialect } from '../../model/task/schedule/foreign/dialects.ts'
import { clampPriority, Fields, toHandlerName } from './fields.ts'
import { exactNumber, jsonValues, stringifyExact } from './json.ts'
import { type Importer, NotImportable, type TaskDraft } from './reading.ts'

const UNIT_SECONDS = new Map(
  Object.entries({
    second: 1,
    minute: 60,
    hour: 3600,
    day: 86_400,
    week: 604_800,
    month: 2_592_000,
    year: 31_536_000,
  }),
)
const NUMBER_WORDS = 'zero one two three four five six seven eight nine ten eleven twelve'.split(' ')
const TENS_WORDS = 'twenty thirty forty fifty sixty seventy eighty ninety'.split(' ')
const TEEN_WORDS = 'thirteen fourteen fifteen sixteen seventeen eighteen nineteen'.split(' ')
const BSON_TYPE = /(?<=\{")\$(?:oid|date|numberDecimal|binary|uuid|regex|regularExpression|timestamp)(?=":)/g

export const readAgenda: Importer = async (context, files, reading) => {
  let ended = 0
  for (const from of files) {
    const text = await context.read(from, 'the export')
    for (const document of reading.tryOrReject({ from, name: '' }, () => jsonValues(text).flat()) ?? []) {
      const fields = new Fields(plainJson(document))
      const types = isObject(document) ? stringifyExact(document.data ?? null).match(BSON_TYPE) : null
      if (types !== null)
        fields.remark(
          'data',
          `has BSON values (${[...new Set(types)].join(', ')}), which the handler receives as strings or plain objects`,
        )
      const [id, name = ''] = [fields.text('_id'), fields.text('name')]
      const isRepeated = fields.has('repeatInterval') || fields.has('repeatAt')
      if (!isRepeated && context.flags.has('--schedules-only')) continue
      if (name !== '' && !isRepeated && !fields.has('nextRunAt') && !fields.has('lockedAt')) {
        ended++
        continue
      }
      // Agenda's `every()` creates one job per name, but `repeatEvery()` can create many, which need their ID to be
      // unique.
      const own =
        fields.choice('type', ['single', 'normal']) === 'single' && isRepeated ? name : `${name}:${id}`
      reading.addDraft({ from, name: name === '' ? (id ?? '') : own }, () => {
        if (name === '' || id === undefined)
          throw new NotImportable('A document has no name or no _id, so it is not an Agenda job.')
        return jobToDraft(fields, isRepeated, tz =>
          reading.resolveTimeZone(tz, context, 'the machine that runs Agenda'),
        )
      })
    }
  }
  if (ended > 0) reading.notes.add(`Completed or failed jobs that were not imported: ${ended}`)
}

function jobToDraft(
  fields: Fields,
  isRepeated: boolean,
  zoneOr: (tz: string | undefined) => string,
): TaskDraft {
  const nextAt = fields.instant('nextRunAt')
  if (!isRepeated && nextAt === undefined)
    throw new NotImportable('The job is running. Wait for it to finish, then export again.')
  fields.ignore(
    'lockedAt',
    'lastRunAt',
    'lastFinishedAt',
    'lastModifiedBy',
    'failCount',
    'failReason',
    'failedAt',
  )
  if (!isRepeated) fields.drop('a worker had claimed the job, so it may also run in Agenda', 'lockedAt')
  fields.ignoreDefaults({ fork: false })
  fields.ignore('progress', 'result', 'shouldSaveResult')
  const { times, ...when } = isRepeated
    ? recurrenceOptionsOf(fields, nextAt, zoneOr)
    : { at: nextAt, times: undefined }
  const isStopped = isRepeated && nextAt === undefined
  if (isStopped) fields.remark('nextRunAt', 'is empty, which stops the job in Agenda, so the task is paused')
  return {
    options: {
      name: toHandlerName(fields, 'name'),
      payload: fields.value('data'),
      ...when,
      priority: clampPriority(fields, fields.number('priority', -(2 ** 31)) ?? 0),
      retry: false,
    },
    times,
    storedNextAt: nextAt,
    isJob: !isRepeated,
    consumer: fields.text('name'),
    isPaused:
      (fields.has('disabled') && fields.flag('disabled', 'the task is paused') !== false) || isStopped,
    remarks: fields.remarks(),
  }
}

function recurrenceOptionsOf(
  fields: Fields,
  nextAt: number | undefined,
  zoneOr: (tz: string | undefined) => string,
): Omit<TaskOptions, 'name'> & Pick<TaskDraft, 'times'> {
  const tz = fields.text('repeatTimezone')
  // A job is locked while it runs. If it becomes due meanwhile, it runs again when the lock is released.
  const shared = {
    start: fields.instant('startDate'),
    end: fields.instant('endDate'),
    overlap: 'queue-one',
  } as const
  const text = fields.text('repeatInterval')?.trim()
  if (text === undefined) fields.drop('does not apply to repeatAt, as in Agenda', 'repeatTimezone')
  if (text === undefined)
    return {
      ...shared,
      times: [parseCronParserDialect(timeOfDayToCron(fields.text('repeatAt') ?? ''), zoneOr(undefined))],
    }
  const every = intervalOf(text)
  if (every === undefined) return { ...shared, times: [parseCronParserDialect(text, zoneOr(tz))] }
  return { ...shared, every, anchor: new Date((nextAt ?? 0) % every).toISOString() }
}

/** Parses `3 days and 4 hours`, `one minute` or milliseconds. A month has 30 days. Returns undefined for other text. */
function intervalOf(text: string): number | undefined {
  if (/^[1-9]\d*$/.test(text)) return Number(text)
  let [ms, count]: [number, number | undefined] = [0, undefined]
  for (const word of text.toLowerCase().match(/\d*\.?\d+|[a-z]+|[^\s,-]/g) ?? []) {
    const unit = UNIT_SECONDS.get(word.replace(/s$/, ''))
    const named = TENS_WORDS.includes(word)
      ? 20 + 10 * TENS_WORDS.indexOf(word)
      : [...NUMBER_WORDS, ...TEEN_WORDS].indexOf(word)
    if (unit !== undefined) [ms, count] = [ms + (count ?? 1) * unit * 1000, undefined]
    else if (named >= 0 || /\d/.test(word)) count = (count ?? 0) + (named >= 0 ? named : Number(word))
    else if (!['and', 'a', 'an'].includes(word)) return undefined
  }
  return ms >= 1 && count === undefined ? Math.round(ms) : undefined
}

/** Converts a time such as `3:30pm`, `at 15:30` or `noon` to a daily cron pattern. */
function timeOfDayToCron(text: string): string {
  const plain = text.toLowerCase().replace('noon', '12pm').replace('midnight', '12am')
  const [, hour, minute = '0', half] = /^\s*(?:at\s+)?(\d\d?)(?::(\d\d))?\s*(am|pm)?\s*$/.exec(plain) ?? []
  if (hour === undefined)
    throw new NotImportable(`repeatAt is '${text}'. Only a time of day, such as 3:30pm, can be imported.`)
  return `${minute} ${half === undefined ? hour : (Number(hour) % 12) + (half === 'pm' ? 12 : 0)} * * *`
}

/** MongoDB's extended JSON as plain values: dates, ObjectIds and decimals become strings. */
function plainJson(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(plainJson)
  if (!isObject(value)) return value
  const entries = Object.entries(value).map(([name, each]) => [name, plainJson(each)] as const)
  const [name, inner] = (entries.length === 1 && entries[0]) || []
  if (name === '$oid' || name === '$numberDecimal') return inner
  if (name === '$date') return new Date(typeof inner === 'string' ? inner : Number(inner)).toJSON() ?? inner
  if (name === '$numberInt' || name === '$numberLong' || name === '$numberDouble')
    return exactNumber(String(inner))
  return Object.fromEntries(entries)
}
