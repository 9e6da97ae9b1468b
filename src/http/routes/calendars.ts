/** The routes for managing calendars and skipping occurrences. */

import type { SkipOptions } from '../../api/contracts/common-calls.ts'
import { Type } from '../../lib/json-schema.ts'
import { type Instant, TASK_SCHEMA } from '../../model/task/options/options.ts'
import { CALENDAR_OPTIONS } from '../../model/task/schedule/calendars/options.ts'
import { route } from '../route.ts'
import { view } from '../schemas/views.ts'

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
    answer: view('Skipped'),
    handle: (node, { id, body: { at, ...more }, signal, requestId }) =>
      node.skip(id, at as Instant | undefined, { ...(more as SkipOptions), signal, requestId }),
  }),
  route('GET /v1/calendars', 'calendars', {
    role: 'viewer',
    summary: 'List calendars',
    answer: Type.Object({ calendars: Type.Array(view('Calendar')) }),
    handle: async (node, { signal }) => ({ calendars: await node.calendars.list({ signal }) }),
  }),
  route('POST /v1/calendars/{name}', 'setCalendar', {
    role: 'operator',
    summary: 'Create or replace a calendar',
    description: 'The `report` in the response lists the iCalendar events that were imported or left out.',
    body: CALENDAR_OPTIONS,
    isCheckedByCall: true,
    answer: view('CalendarResult'),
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
