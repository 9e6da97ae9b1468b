/**
 * The JSON Schemas of the types that routes return. `npm run docs:generate` derives views.json from `Views`, with the
 * doc comments as descriptions.
 */

import type { AccessKeyView, ApiCaller, MemberApi } from '../../api/contracts/access.ts'
import type {
  LimitChange,
  QueuePaused,
  QueueResumed,
  RetryPlan,
  ScheduledBody,
} from '../../api/contracts/common-calls.ts'
import type { AlertView } from '../../engine/alerts/options.ts'
import type { Schema } from '../../lib/json-schema.ts'
import type { BulkView } from '../../model/task/bulk.ts'
import type { FreezeProgress, FreezeView, Thawed } from '../../model/task/controls/freeze.ts'
import type { QueuesResponse } from '../../model/task/controls/queues.ts'
import type { Failures } from '../../model/task/failures/failure-groups.ts'
import type { RunForecast } from '../../model/task/monitoring/run-forecast.ts'
import type { CalendarView } from '../../model/task/schedule/calendars/calendar.ts'
import type { CalendarResult } from '../../model/task/schedule/calendars/report.ts'
import type { RunSearchPage, TaskSearchPage } from '../../model/task/search.ts'
import type * as views from '../../model/task/views.ts'
import type { AuditPage } from '../../model/wire/audit.ts'
import type { RunsPerMinute } from '../../model/wire/runs-per-minute.ts'
import generated from './views.json' with { type: 'json' }

/** The types by their name in the OpenAPI document. */
export interface Views {
  Task: views.TaskView
  Run: views.RunView
  ScheduledTask: ScheduledBody
  Status: views.StatusView
  Ring: views.RingView
  Drain: views.DrainView
  AccessKey: AccessKeyView
  NewAccessKey: AccessKeyWithSecret
  Alert: AlertView
  AuditPage: AuditPage
  Backfill: views.BackfillView
  BulkOperation: BulkView
  Calendar: CalendarView
  CalendarResult: CalendarResult
  Caller: ApiCaller
  Explanation: views.Explanation
  Failures: Failures
  Forecast: RunForecast
  Freeze: FreezeView
  FreezeProgress: FreezeProgress
  LimitChange: LimitChange
  Member: MemberApi
  QueuePaused: QueuePaused
  QueueResumed: QueueResumed
  Queues: QueuesResponse
  RetryPlan: RetryPlan
  RunCount: views.RunCount
  RunSearchPage: SearchResponse<RunSearchPage>
  RunsPerMinute: RunsPerMinute
  Skipped: views.Skipped
  Updated: views.Updated
  TaskSearchPage: SearchResponse<TaskSearchPage>
  Thawed: Thawed
}

interface AccessKeyWithSecret extends AccessKeyView {
  /** The secret bearer token, which only this response contains. */
  readonly key: string
}

type SearchResponse<Page> = Omit<Page, 'cursor'> & {
  /** The cursor of the next page, or null on the last page. */
  readonly after: string | null
}

export const VIEW_SCHEMAS: Readonly<Record<keyof Views, object>> = generated

/** Returns a reference to a type's schema. */
export function view<Name extends keyof Views>(name: Name): Schema<Views[Name]> {
  return { $ref: `#/components/schemas/${name}` } as object as Schema<Views[Name]>
}
