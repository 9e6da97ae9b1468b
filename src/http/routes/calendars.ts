/** The routes about exceptions to schedules: the calendars of the mesh, and skips. */

import { type Fields, Type } from '../../lib/json-schema.ts'
import { type Instant, TASK_SCHEMA } from '../../task/options/options.ts'
import type { CalendarView } from '../../task/schedule/calendars/calendar.ts'
import { CALENDAR_OPTIONS } from '../../task/schedule/calendars/options.ts'
import {
  type CalendarReport,
  type EventGroup,
  LEFT_OUT_REASONS,
} from '../../task/schedule/calendars/report.ts'
import type { Skipped } from '../../task/views.ts'
import type { SkipOptions } from '../common-calls.ts'
import { route } from '../route.ts'
import { instant, orNull } from '../schemas/shared.ts'

const CALENDAR = Type.Object({
  name: Type.String(),
  tz: Type.Optional(Type.String('the zone of its days and hours; missing: that of each task')),
  dates: Type.Array(
    Type.String(),
    "days, or times between two moments, each maybe with a title: '2030-12-25 Christmas'",
  ),
  hours: Type.Array(Type.String(), "of each week: 'mon-fri 09:00-17:00'"),
  endsAt: orNull(instant('when the last of its dates is over')),
} satisfies Fields<CalendarView>)

const EVENT_GROUP = {
  title: Type.String(),
  count: Type.Number('number of events with this title'),
  line: Type.Number('line of the first event'),
  categories: Type.Array(Type.String()),
} satisfies Fields<EventGroup>

const REPORT = Type.Object({
  taken: Type.Array(Type.Object(EVENT_GROUP)),
  leftOut: Type.Array(Type.Object({ ...EVENT_GROUP, reason: Type.Enum(LEFT_OUT_REASONS) })),
  warnings: Type.Array(Type.String()),
} satisfies Fields<CalendarReport>)

const { at, tz } = TASK_SCHEMA.properties

export const CALENDAR_ROUTES = [
  route('POST /v1/tasks/{id}/skip', 'skip', {
    role: 'operator',
    summary: "leave out an instant of a task, or a day like '2030-12-24'; without one the next",
    isRepeatable: true,
    body: Type.Closed(
      { at, tz, undo: Type.Optional(Type.Boolean('true or false')) },
      'an object { at, tz, undo }',
    ),
    isBodyOptional: true,
    answer: Type.Object({
      id: Type.String(),
      instants: Type.Array(Type.Number(), 'that are skipped by it, or with undo run again; the first 100'),
      nextAt: orNull(instant('the next instant that is run')),
    } satisfies Fields<Skipped>),
    handle: (node, { id, body: { at, ...more }, signal, requestId }) =>
      node.skip(id, at as Instant | undefined, { ...(more as SkipOptions), signal, requestId }),
  }),
  route('GET /v1/calendars', 'calendars', {
    role: 'viewer',
    summary: 'the calendars of the mesh',
    answer: Type.Object({ calendars: Type.Array(CALENDAR) }),
    handle: async (node, { signal }) => ({ calendars: await node.calendars.list({ signal }) }),
  }),
  route('POST /v1/calendars/{name}', 'setCalendar', {
    role: 'operator',
    summary: 'make the calendar of that name, or replace it',
    body: CALENDAR_OPTIONS,
    isCheckedByCall: true,
    answer: Type.Object({ ...CALENDAR.properties, report: Type.Optional(REPORT) }),
    handle: (node, { id, body, signal }) => node.calendars.set(id, body, { signal }),
  }),
  route('DELETE /v1/calendars/{name}', 'removeCalendar', {
    role: 'operator',
    summary: 'remove a calendar that no task names; false: there was none',
    answer: Type.Object({ name: Type.String(), removed: Type.Boolean() }),
    handle: async (node, { id, signal }) => ({
      name: id,
      removed: await node.calendars.remove(id, { signal }),
    }),
  }),
]
