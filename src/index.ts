/** The main entry point. Start a node with `createNode()`, or connect to a mesh with `createClient()`. */

/// <reference lib="esnext.disposable" preserve="true" />

import './check-node.ts'

export type { AuditFilter } from './api/contracts/audit.ts'
export type {
  BackfillOptions,
  Bulk,
  BulkCountOptions,
  BulkOptions,
  Calendars,
  ExplainOptions,
  FreezeOptions,
  LimitChange,
  PauseQueueOptions,
  QueuePaused,
  QueueResumed,
  ResumeQueueOptions,
  RetryPlan,
  RetryRunOptions,
  SetLimitOptions,
  SkipOptions,
  TaskSearchFilter,
  UpdateOptions,
} from './api/contracts/common-calls.ts'
export { createClient } from './api/create-client.ts'
export { createNode } from './api/create-node.ts'
export type { Backoff } from './api/handlers/backoff.ts'
export type { BatchOptions } from './api/handlers/batches.ts'
export type { HandlerOptions } from './api/handlers/define-handler.ts'
export { defineHandler } from './api/handlers/define-handler.ts'
export { type HandlerOf, handlerAt } from './api/handlers/handler-at.ts'
export type { Middleware } from './api/handlers/handler-types.ts'
export type { PayloadSchema } from './api/handlers/payload-schema.ts'
export type {
  ContainerOptions,
  FileOptions,
  HandlerAtOptions,
  HttpOptions,
  InlineOptions,
  ProcessOptions,
  ThreadOptions,
} from './api/handlers/placement-options.ts'
export type { Run } from './api/handlers/run.ts'
export { NonRetryableError } from './api/handlers/run-errors.ts'
export { RateLimitError, type RateLimitErrorOptions } from './api/limits/rate-limit-error.ts'
export type {
  CreateClientOptions,
  CreateNodeOptions,
  KeepRunsOptions,
  MeshOptions,
} from './api/options/options.ts'
export type { EachOptions, EachPage } from './api/steps/loop-pages.ts'
export type {
  ChildrenOptions,
  DeployOptions,
  KeptResult,
  NotJson,
  SleepOptions,
  StepContext,
  StepOptions,
  WaitOptions,
} from './api/steps/step-options.ts'
export type {
  BatchHandler,
  CallOptions,
  ChangeOptions,
  Client,
  ClientEvents,
  CommandOptions,
  DashboardHandler,
  DashboardOptions,
  DashboardUser,
  DebounceOptions,
  DeferredIf,
  Duration,
  EventType,
  Handler,
  Handlers,
  Instant,
  KeepOptions,
  LimitOptions,
  MeshEvent,
  MisfireOptions,
  NamedLimits,
  Node,
  NodeEvents,
  NoHandlers,
  OpenApi,
  RecoverOptions,
  Register,
  RetryOptions,
  ScheduleOptions,
  Task,
  TaskFor,
  TaskOptions,
  TasksFilter,
  TasksOf,
  TokenOptions,
  WatchFilter,
  WithLimitOptions,
} from './api/types.ts'
export { CarillonError, type ErrorCode, isCarillonError } from './errors.ts'
export { createHttpClient, type HttpClientOptions, type HttpNode } from './http/index.ts'
export type {
  BulkAction,
  BulkFilter,
  BulkPreview,
  BulkRejection,
  BulkState,
  BulkView,
} from './model/task/bulk.ts'
export type { FreezeProgress, FreezeView, Thawed } from './model/task/controls/freeze.ts'
export type { QueuePause } from './model/task/controls/queue-controls.ts'
export type { QueueCounts, QueueList, QueueState, QueueView } from './model/task/controls/queues.ts'
export {
  type Crontab,
  type CrontabEntry,
  type CrontabOptions,
  parseCrontab,
} from './model/task/crontab/parse.ts'
export type { Failure } from './model/task/failures/failure-hook.ts'
export type { HostReport, HostResult } from './model/task/hosts/host-report.ts'
export type { ProcessIncident } from './model/task/monitoring/process-incident.ts'
export type { RunForecast } from './model/task/monitoring/run-forecast.ts'
export type { TaskChanges } from './model/task/options/changes.ts'
export type { AnyTaskOptions } from './model/task/options/options.ts'
export type { RunHistory, RunsFilter } from './model/task/options/run-filter.ts'
export type { HandlerDefaults } from './model/task/policy/handler-defaults.ts'
export type { Meta, MetaOptions } from './model/task/policy/meta.ts'
export type { Guarantee, Overlap, Policy, Precision, Profile } from './model/task/policy/policy.ts'
export type { CalendarView } from './model/task/schedule/calendars/calendar.ts'
export type { CalendarOptions } from './model/task/schedule/calendars/options.ts'
export type { CalendarReport, CalendarResult } from './model/task/schedule/calendars/report.ts'
export {
  type CronOccurrences,
  type EveryOccurrences,
  type OccurrenceSpec,
  occurrences,
  type RruleOccurrences,
} from './model/task/schedule/recurrence.ts'
export type { DstPolicy, Schedule } from './model/task/schedule/schedule.ts'
export type { WhenAnyOptions, WhenOptions } from './model/task/schedule/when.ts'
export type { ContentFilter, FoundRun, RunSearchPage, TaskSearchPage } from './model/task/search.ts'
export type { RunEnd, RunState, TaskState } from './model/task/states.ts'
export type {
  AttemptView,
  BackfillView,
  DrainView,
  Explanation,
  HeldRuns,
  HoldView,
  Reason,
  RingView,
  RunCount,
  RunView,
  Skipped,
  StatusView,
  StepView,
  TaskView,
  Updated,
  Verdict,
} from './model/task/views.ts'
export type { AuditEntry, AuditPage } from './model/wire/audit.ts'
export type { EngineEvent } from './model/wire/engine-event.ts'
