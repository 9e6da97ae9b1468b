/** The routes for managing calendars and skipping occurrences. */

import type { SkipOptions } from '../../api/contracts/common-calls.ts'
import { type Fields, Type } from '../../lib/json-schema.ts'
import { type Instant, TASK_SCHEMA } from '../../model/task/options/options.ts'
import type { CalendarView } from '../../model/task/schedule/calendars/calendar.ts'
import { CALENDAR_OPTIONS } from '../../model/task/schedule/calendars/options.ts'
import {
  type CalendarReport,
  type EventGroup,
  LEFT_OUT_REASONS,
} from '../../model/task/schedule/calendars/report.ts'
import type { Skipped } from '../../model/task/views.ts'
import { route } from '../route.ts'
import { orNull, timestampSchema } from '../schemas/shared.ts'

const CALENDAR = Type.Object({
  name: Type.String(),
  tz: Type.Optional(Type.String("the time zone of the dates and hours (default: each task's time zone)")),
  dates: Type.Array(
    Type.String(),
    "days or time ranges, each with an optional title, such as '2030-12-25 Christmas'",
  ),
  hours: Type.Array(Type.String(), "weekly time windows, such as 'mon-fri 09:00-17:00'"),
  endsAt: orNull(timestampSchema("end of the calendar's last date")),
} satisfies Fields<CalendarView>)

const EVENT_GROUP = {
  title: Type.String(),
  count: Type.Number('number of events with this title'),
  line: Type.Number('line of the first event'),
  categories: Type.Array(Type.String()),
} satisfies Fields<EventGroup>

const IMPORT_REPORT_SCHEMA = Type.Object({
  taken: Type.Array(Type.Object(EVENT_GROUP)),
  leftOut: Type.Array(Type.Object({ ...EVENT_GROUP, reason: Type.Enum(LEFT_OUT_REASONS) })),
  warnings: Type.Array(Type.String()),
} satisfies Fields<CalendarReport>)

const { at, tz } = TASK_SCHEMA.properties

export const CALENDAR_ROUTES = [
  route('POST /v1/tasks/{id}/skip', 'skip', {
    role: 'operator',
    summary: 'Skip an occurrence of a recurring task',
    description:
      'Skips the next occurrence by default. Set `at` to skip a specific time or a whole day, such as `2030-12-24`, in the time zone `tz`. Set `undo` to cancel a skip.',
    isRepeatable: true,
    body: Type.Closed(
      { at, tz, undo: Type.Optional(Type.Boolean('true or false')) },
      'an object { at, tz, undo }',
    ),
    isBodyOptional: true,
    answer: Type.Object({
      id: Type.String(),
      instants: Type.Array(Type.Number(), 'the first 100 occurrences that were skipped, or restored by undo'),
      nextAt: orNull(timestampSchema('the next occurrence that will run')),
    } satisfies Fields<Skipped>),
    handle: (node, { id, body: { at, ...more }, signal, requestId }) =>
      node.skip(id, at as Instant | undefined, { ...(more as SkipOptions), signal, requestId }),
  }),
  route('GET /v1/calendars', 'calendars', {
    role: 'viewer',
    summary: 'List calendars',
    answer: Type.Object({ calendars: Type.Array(CALENDAR) }),
    handle: async (node, { signal }) => ({ calendars: await node.calendars.list({ signal }) }),
  }),
  route('POST /v1/calendars/{name}', 'setCalendar', {
    role: 'operator',
    summary: 'Create or replace a calendar',
    description: 'The `report` in the response lists the iCalendar events that were imported or left out.',
    body: CALENDAR_OPTIONS,
    isCheckedByCall: true,
    answer: Type.Object({ ...CALENDAR.properties, report: Type.Optional(IMPORT_REPORT_SCHEMA) }),
    handle: (node, { id, body, signal }) => node.calendars.set(id, body, { signal }),
  }),
  route('DELETE /v1/calendars/{name}', 'removeCalendar', {
    role: 'operator',
    summary: 'Remove a calendar',
    description:
      'Fails with `CONFLICT` if a task still uses the calendar. `removed` is false if the calendar did not exist.',
    answer: Type.Object({ name: Type.String(), removed: Type.Boolean() }),
    handle: async (node, { id, signal }) => ({
      name: id,
      removed: await node.calendars.remove(id, { signal }),
    }),
  }),
]
