/** Tests how the task form parses input and describes daylight saving transitions. */

import { expect, test } from 'vitest'
import {
  changesOf,
  type Draft,
  draftOf,
  emptyDraft,
  formFieldOfError,
  optionsOf,
  parsePayload,
  validateDraft,
} from '../../dashboard/task/draft.ts'
import { idOfKey } from '../../src/model/task/ids/derived-ids.ts'
import { applyChanges } from '../../src/model/task/options/changes.ts'
import { defineTask } from '../../src/model/task/options/validate.ts'
import { doneByText } from '../../src/model/task/policy/done-by.ts'
import { DEFAULT_POLICY } from '../../src/model/task/policy/policy.ts'
import { clockChangeEffectText, nextClockChange } from '../../src/model/task/schedule/clock-changes.ts'
import type { CronSchedule, Schedule } from '../../src/model/task/schedule/schedule.ts'
import type { TaskView } from '../../src/model/task/views.ts'

const NOW = Date.UTC(2026, 11, 20, 12)
const DEFAULTS = { policy: {}, policyText: '', mintId: () => '', idOfKey, now: () => NOW }

function viewOf(options: object): TaskView {
  const { schedule, policyText, payload, id, name } = defineTask(options as never, DEFAULTS)
  const policy = { ...DEFAULT_POLICY, ...JSON.parse(policyText || '{}') }
  const view = { id, name, schedule, policy, payload: payload && JSON.parse(payload), state: 'scheduled' }
  return view as unknown as TaskView
}

function edited(task: TaskView, edit: Partial<Draft>): TaskView {
  const changes = changesOf({ ...draftOf(task), ...edit }, task)
  const { schedule, policy } = applyChanges(task, changes, NOW)
  return { ...task, schedule, policy, payload: changes.payload }
}

test.each([
  { cron: '30 2 * * *', tz: 'Europe/Paris', dst: { gap: 'skip' }, max: 7, jitter: '5m' },
  { every: '90s', anchor: '2026-01-01T00:00:07Z', overlap: 'skip', start: '2027-01-01T00:00:00Z' },
  { every: '1h', from: 'completion', misfire: { kind: 'all', max: 3 }, keep: { runs: 5 } },
  { at: '2027-03-01T09:00:00.250Z', retry: { max: 3, jitter: false }, timeout: '1m', payload: [1, 'a'] },
  { at: '2027-03-01T09:00:00Z', guarantee: 'at-most-once', tags: ['a', 'b c'], priority: 5 },
])('an untouched form leaves the task unchanged: %j', options => {
  const task = viewOf({ id: 'a', name: 'work', ...options })
  expect(changesOf(draftOf(task), task)).toEqual({})
})

test('the form shows the stored options', () => {
  const options = {
    cron: '30 2 * * *',
    tz: 'Europe/Paris',
    max: 7,
    jitter: '5m',
    timeout: '1m',
    priority: 5,
    payload: [1],
  }
  const task = viewOf({ id: 'a', name: 'work', ...options, retry: { max: 3 }, tags: ['a', 'b c'] })
  expect(viewOf(optionsOf(draftOf(task)))).toEqual(task)
})

test.each([
  [{ at: '2027-03-01T09:00:00Z' }, { when: 'cron', cron: '0 9 * * *' }],
  [{ every: '1h' }, { when: 'cron', cron: '0 9 * * *' }],
] as const)('the task %j gets the time zone that its form shows after the edit %j', (options, edit) => {
  const task = viewOf({ id: 'a', name: 'work', ...options })
  expect(changesOf({ ...draftOf(task), ...edit }, task)).toMatchObject({ tz: draftOf(task).tz })
})

test('editing a field preserves the other options', () => {
  const task = viewOf({ id: 'a', name: 'work', every: '1h', retry: { max: 3, jitter: false }, tags: ['x'] })
  const { schedule, policy, payload } = edited(task, { every: '30m', payload: '{"to":"ann"}', tags: 'x, y' })
  expect(schedule).toMatchObject({ kind: 'every', everyMs: 1_800_000 })
  expect(policy).toMatchObject({ retry: { max: 3, jitter: false }, tags: ['x', 'y'] })
  expect(payload).toEqual({ to: 'ann' })
})

const UNTIL_MARCH = { cron: '0 9 * * *', tz: 'UTC', end: '2027-03-01T00:00:00.250Z' }

test.each([
  [UNTIL_MARCH, { cron: '0 8 * * *' }, { cron: '0 8 * * *' }],
  [UNTIL_MARCH, { end: '' }, { end: null }],
  [UNTIL_MARCH, { tz: 'Asia/Tokyo' }, { tz: 'Asia/Tokyo', end: '2027-03-01T00:00' }],
  [UNTIL_MARCH, { attempts: '6' }, { retry: { max: 6 } }],
  [{ ...UNTIL_MARCH, keep: { age: '1d', runs: 5 } }, { keep: '' }, { keep: { age: null } }],
  [{ ...UNTIL_MARCH, payload: 1 }, { payload: '' }, { payload: null }],
  [{ every: '1d', anchor: '2026-01-01T00:00:07Z' }, { every: '2d' }, { every: '2d' }],
] as const)('the form of %j sends the edit %j as %j', (options, edit, changes) => {
  const task = viewOf({ id: 'a', name: 'work', ...options })
  expect(changesOf({ ...draftOf(task), ...edit }, task)).toEqual(changes)
})

test('adding a tag keeps the tags that contain commas or quotes', () => {
  const tags = ['Acme, Inc.', '"x"', '5" disk', 'a\\b']
  const task = viewOf({ id: 'a', name: 'work', every: '1h', tags })
  expect(edited(task, { tags: `${draftOf(task).tags}, new` }).policy.tags).toEqual([...tags, 'new'])
})

test("empty fields of a new task are left to the node's defaults", () => {
  const draft = emptyDraft({ name: 'work', cron: '0 9 * * *', tz: 'UTC' })
  expect(optionsOf(draft)).toEqual({
    name: 'work',
    cron: '0 9 * * *',
    tz: 'UTC',
    dst: { gap: 'auto', overlap: 'auto' },
    tags: ['by-hand'],
  })
})

test.each([
  [{ cron: '' }, 'cron'],
  [{ cron: '0 25 * * *' }, 'cron'],
  [{ tz: 'Paris' }, 'tz'],
  [{ payload: '{to: 1}' }, 'payload'],
  [{ when: 'every', every: '5' }, 'every'],
  [{ when: 'at', at: '' }, 'at'],
  [{ attempts: 'many' }, 'attempts'],
  [{ retryBase: 'soon' }, 'retryBase'],
  [{ start: '2027-01-02T00:00', end: '2027-01-01T00:00' }, 'end'],
] as const)('a validation error is assigned to its field: %j', (wrong, field) => {
  const { error } = validateDraft(emptyDraft({ name: 'work', ...wrong }), undefined, NOW)
  expect(error?.code).toBe('INVALID')
  expect(error && formFieldOfError(error)).toBe(field)
})

test('a missing name is reported only on submit', () => {
  expect(validateDraft(emptyDraft(), undefined, NOW).error).toBeUndefined()
  expect(validateDraft(emptyDraft(), undefined, NOW, true).error?.field).toBe('name')
})

function nightsOf(cron: string, dst: object = {}): (string | undefined)[] {
  const schedule: Schedule = viewOf({ id: 'a', name: 'work', cron, tz: 'Europe/Paris', dst }).schedule
  const spring = nextClockChange('Europe/Paris', NOW)
  const autumn = nextClockChange('Europe/Paris', (spring?.at ?? 0) + 1)
  return [spring, autumn].map(change => change && clockChangeEffectText(schedule as CronSchedule, change))
}

test('the effect of each daylight saving transition is described', () => {
  expect(nightsOf('30 2 * * *')).toEqual([
    '02:30 does not exist: the occurrence runs at 03:30',
    '02:30 occurs twice: the task runs the first time',
  ])
  expect(nightsOf('30 2 * * *', { gap: 'skip', overlap: 'both' })).toEqual([
    '02:30 does not exist: the occurrence is skipped',
    '02:30 occurs twice: the task runs both times',
  ])
  expect(nightsOf('*/20 * * * *')).toEqual([
    '02:00, 02:20 and 1 more do not exist: these occurrences are skipped',
    '02:00, 02:20 and 1 more occur twice: the task runs both times',
  ])
  expect(nightsOf('0 9 * * *')).toEqual([undefined, undefined])
})

test('a payload with a 64-bit id is rejected instead of rounded', () => {
  expect(() => parsePayload('{"customer":1234567890123456789}')).toThrow('would become 1234567890123456800')
})

const NIGHTLY = { cron: '0 2 * * *', tz: 'Europe/Paris' }

test.each([
  [NIGHTLY, { payload: '1' }, '06:00 Europe/Paris'],
  [NIGHTLY, { tz: 'Asia/Tokyo' }, '06:00 Asia/Tokyo'],
  [NIGHTLY, { when: 'every' }, '06:00 Europe/Paris'],
  [NIGHTLY, { doneBy: '07:00 UTC' }, '07:00 UTC'],
  [NIGHTLY, { doneBy: '' }, ''],
  [{ after: '1d' }, { at: '2027-03-01T09:00', tz: 'Asia/Tokyo' }, '06:00 UTC'],
  [{ every: '1h' }, { doneBy: '07:00', tz: 'Asia/Tokyo' }, '07:00 Asia/Tokyo'],
] as const)('the deadline of %j after the edit %j is %j', (options, edit, expected) => {
  const task = viewOf({ id: 'a', name: 'work', doneBy: '06:00', ...options })
  expect(doneByText(edited(task, edit))).toBe(expected)
})
