/** Builds the services that answer calls. */

import { toTaskId } from '../../model/task/ids/ids.ts'
import { isBulkHandler } from '../../model/task/record-kind.ts'
import { decodeRangeSet } from '../../model/wire/range-set.ts'
import type { EnginePorts } from '../config.ts'
import { CostQueries } from '../limits/cost-queries.ts'
import { AttemptCalls } from '../requests/attempt-calls.ts'
import { AuditLog } from '../requests/audit-log.ts'
import { BackupCoordinator } from '../requests/backup/backup-cut.ts'
import { HistoryBackup } from '../requests/backup/history-backup.ts'
import { BulkScan } from '../requests/bulk/scan.ts'
import { Selector } from '../requests/bulk/selector.ts'
import type { CallServices, CallsOptions, CallsParts } from '../requests/call-services.ts'
import { assertOwner } from '../requests/calls.ts'
import { Commands } from '../requests/commands.ts'
import { SettingRecords } from '../requests/controls/setting-owner.ts'
import { Explainer } from '../requests/explain/explainer.ts'
import { waitReasons } from '../requests/explain/when.ts'
import { Forecaster } from '../requests/forecast/forecaster.ts'
import { ProcessIncidents } from '../requests/process-incidents.ts'
import { AlertHistory } from '../requests/queries/alert-history.ts'
import { HangingRunFinder } from '../requests/queries/hanging.ts'
import { AttemptHistory, HistoryQueries } from '../requests/queries/history.ts'
import { NodeStatus } from '../requests/queries/node-status.ts'
import { Queries, RecentLogs } from '../requests/queries/queries.ts'
import { QueueCounter } from '../requests/queries/queue-counter.ts'
import { RunDurations } from '../requests/queries/run-durations.ts'
import { TaskDetails } from '../requests/queries/task-details.ts'
import { ResultCalls } from '../requests/results.ts'
import { searchRuns } from '../requests/search/runs.ts'
import { TaskSearches } from '../requests/search/tasks.ts'

export function createCallServices(
  options: CallsOptions,
  parts: CallsParts,
  applyChanges: EnginePorts['applyChanges'],
): CallServices {
  const { store, lifecycle, events, wallNow } = parts
  const { exceptions, startRules } = lifecycle
  const history = new HistoryQueries(store)
  const attemptHistory = new AttemptHistory({ ...parts, history })
  const queries = new Queries(
    store,
    history,
    exceptions,
    parts.clock,
    () => parts.queues.recordCache.isCatchingUp,
  )
  const durations = new RunDurations(store, events.totals)
  const incidents = new ProcessIncidents(wallNow)
  const hangingRuns = new HangingRunFinder({
    ...parts,
    running: () => parts.running().filter(({ name }) => !isBulkHandler(name)),
    durations,
    now: wallNow,
    recurrence: record =>
      record.definition.hasExtendedSchedule
        ? exceptions.recurrence(record)
        : lifecycle.occurrences.recurrence(record),
    runId: run => lifecycle.runId(run),
  })
  const explainer = new Explainer({
    ...parts,
    history,
    exceptions,
    startRules,
    noted: attemptHistory,
    runs: (id, limit) => queries.runs(id, limit),
    queuePauses: parts.queues.limits.queuePauses,
    isServed: name => lifecycle.dispatcher.hasWorker(name),
    waitReasons: (id, schedule) => waitReasons(id, schedule, lifecycle.when, parts.otherTasks),
    hanging: () => hangingRuns.find(),
  })
  const results = new ResultCalls(options.waitersMax, {
    ...parts,
    queries,
    check: (id, round) => assertOwner(parts, id, round),
  })
  const logs = new RecentLogs(options.logTasksMax, options.logLinesMax)
  events.subscribe(logs)
  const details = new TaskDetails({ ...parts, queries, history, logs })
  return {
    results,
    details,
    incidents,
    history,
    attemptHistory,
    commands: new Commands(parts, history, applyChanges),
    status: new NodeStatus({ ...parts, hangingRuns, incidents }),
    queueCounter: new QueueCounter(parts),
    alertHistory: new AlertHistory(parts, queries),
    settings: new SettingRecords(parts),
    audit: new AuditLog(parts),
    backup: new HistoryBackup(parts),
    backups: new BackupCoordinator({ ...parts, history, exceptions }),
    attempts: new AttemptCalls({
      ...parts,
      load: async id => (await store.loadStored([toTaskId(id)]))[0],
      known: id => details.known(id),
    }),
    forecaster: new Forecaster({ ...parts, durations, explainer, exceptions, startRules }),
    costQueries: new CostQueries(),
    taskSearches: new TaskSearches(parts, queries),
    inbox: parts.inbox,
    isSelected: async (selection, record) =>
      (await new Selector({ ...parts, queries }, selection).matchAlone(record)).length > 0,
    scanTasks: async request => {
      // In a mesh, the node that received the call has already waited.
      if (parts.inbox !== undefined && request.ranges === undefined) await parts.inbox.waitToScan(request)
      return new BulkScan({ ...parts, queries }, request).read()
    },
    searchRuns: request => searchRuns(parts, history, request),
    tasks: async ({ filter, after, limit, ranges }) => {
      if (ranges === undefined) return queries.tasks(filter, after, limit)
      const owns = (range: number): boolean => parts.ownership().rejection(range) === undefined
      const requested = decodeRangeSet(ranges)
      const [first] = requested
      for (const range of requested) {
        const missing = owns(range) ? parts.mesh()?.missingData.rangeRejection(range) : undefined
        if (missing === undefined) continue
        // The listing asks for an omitted range again when it gets there, and then receives the reason.
        if (range === first) throw missing
        requested.delete(range)
      }
      return queries.tasksOf(requested, owns, filter, after, limit)
    },
  }
}
