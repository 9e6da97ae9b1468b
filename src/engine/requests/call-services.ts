/** The services that answer calls, and the engine parts that they depend on. assembly/call-services.ts builds them. */

import type { StatusView } from '../../model/task/views.ts'
import type { FreezeCalls } from '../../model/wire/calls/mesh-calls.ts'
import type { CallRequest, CallResponses, TasksRequest } from '../../model/wire/calls.ts'
import type { PermitsRequest, PermitsResponse } from '../../model/wire/limits.ts'
import type { SettingName } from '../../model/wire/settings.ts'
import type { BackupKey } from '../../ports/store.ts'
import type { DueRun } from '../dispatch/due-run.ts'
import type { Workers } from '../dispatch/workers.ts'
import type { EventFeed } from '../events/mesh-events.ts'
import type { CallPermits } from '../limits/call-permits.ts'
import type { CostQueries } from '../limits/cost-queries.ts'
import type { Pauses } from '../limits/pauses.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { AuditStore } from '../store/audit-store.ts'
import type { IsSelected } from './actions/relatives.ts'
import type { AttemptCalls } from './attempt-calls.ts'
import type { AuditLog } from './audit-log.ts'
import type { BackupCoordinator } from './backup/backup-cut.ts'
import type { HistoryBackup } from './backup/history-backup.ts'
import type { TaskCallSequencer } from './call-order.ts'
import type { Commands, CommandsParts } from './commands.ts'
import type { QueueControls } from './controls/queue-controls.ts'
import type { SettingRecords } from './controls/setting-owner.ts'
import type { Settings } from './controls/settings.ts'
import type { OtherTasks } from './explain/when.ts'
import type { Forecaster } from './forecast/forecaster.ts'
import type { QueueParts } from './forecast/local-queues.ts'
import type { InboxReader } from './inbox/reader.ts'
import type { OutcomeCheck } from './outcome-check.ts'
import type { ProcessIncidents } from './process-incidents.ts'
import type { AlertHistory } from './queries/alert-history.ts'
import type { AttemptHistory, HistoryQueries } from './queries/history.ts'
import type { NodeStatus } from './queries/node-status.ts'
import type { QueueCounter } from './queries/queue-counter.ts'
import type { TaskDetails } from './queries/task-details.ts'
import type { ResultCalls } from './results.ts'
import type { TaskSearches } from './search/tasks.ts'

export interface CallsOptions {
  /** Limits on the in-memory logs: the number of tasks, and the lines per task. */
  readonly logTasksMax: number
  readonly logLinesMax: number
  /** The maximum number of calls that wait for a result. */
  readonly waitersMax: number
}

export interface CallsParts extends CommandsParts {
  readonly order: TaskCallSequencer
  readonly inbox: InboxReader | undefined
  readonly auditStore: AuditStore
  /** Returns undefined if the store is not encrypted. */
  readonly newBackupKey: () => BackupKey | undefined
  /** Reads the wall clock, instead of using the time cached for this turn. */
  readonly wallNow: () => number
  readonly status: () => StatusView
  readonly standIns: { addCounts(own: StatusView): StatusView }
  /** Returns the runs of this node's tasks that workers are executing. */
  readonly running: () => readonly LiveRun[]
  readonly workers: () => Pick<Workers<DueRun>, 'hosts' | 'crontabHosts' | 'hasUnnamed' | 'hasHelloFrom'>
  /** Returns the addresses of all live members. */
  readonly addresses: () => readonly string[]
  /** Creates a join token. Returns undefined on a standalone node. */
  readonly token: (ttlMs: number | undefined) => string | undefined
  readonly freeze: FreezeCalls
  readonly calendars: { readonly exist: boolean }
  readonly otherTasks: OtherTasks
  readonly settingChanged: (name: SettingName) => void
  readonly watchSetting: Settings['when']
  readonly watch: EventFeed['poll']
  /** Handles another node's message about rate and concurrency limits. */
  readonly permits: (request: PermitsRequest) => PermitsResponse | Promise<PermitsResponse>
  readonly quarantine: { conflictsWith(isRemote: boolean, isolationMs?: number): boolean }
  readonly outcomeCheck: OutcomeCheck
  readonly callPermits: CallPermits
  readonly pauses: Pauses
  readonly queueControls: QueueControls
  readonly queues: QueueParts
  /** Returns the ID of the task that is ahead of an `inOrder` task in its queue. */
  readonly before: (record: LiveRecord) => string | undefined
  readonly close: (graceMs: number) => Promise<void>
}

export interface CallServices {
  /** Handles the calls that wait for a run to finish. */
  readonly results: ResultCalls
  readonly commands: Commands
  readonly details: TaskDetails
  readonly status: NodeStatus
  readonly queueCounter: QueueCounter
  readonly incidents: ProcessIncidents
  readonly alertHistory: AlertHistory
  readonly audit: AuditLog
  readonly settings: SettingRecords
  readonly history: HistoryQueries
  readonly backup: HistoryBackup
  readonly backups: BackupCoordinator
  readonly attempts: AttemptCalls
  readonly attemptHistory: AttemptHistory
  readonly forecaster: Forecaster
  readonly costQueries: CostQueries
  readonly taskSearches: TaskSearches
  readonly inbox: Pick<InboxReader, 'waitToScan'> | undefined
  readonly isSelected: IsSelected
  readonly scanTasks: (request: CallRequest<'scan-tasks'>) => Promise<CallResponses['scan-tasks']>
  readonly searchRuns: (request: CallRequest<'search-runs'>) => Promise<CallResponses['search-runs']>
  /** Returns a page of the tasks stored on this node. */
  readonly tasks: (request: TasksRequest) => Promise<CallResponses['tasks']>
}
