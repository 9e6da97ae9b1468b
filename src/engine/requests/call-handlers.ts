/** Maps each call method to the service that computes its response. */

import { CarillonError, isCarillonError } from '../../errors.ts'
import { toTaskId } from '../../model/task/ids/ids.ts'
import type { MeshRequest } from '../../model/wire/calls/mesh-calls.ts'
import type { CallRequest, CallResponses, Method } from '../../model/wire/calls.ts'
import { CAPABILITIES } from '../../model/wire/capabilities.ts'
import { decodeRangeSet } from '../../model/wire/range-set.ts'
import { childStateOf, parentStateOf } from '../runs/steps/family-states.ts'
import { pauseAging } from '../store/requests/request-log.ts'
import type { Command } from './actions/command-parts.ts'
import { parentRoleOf } from './actions/relatives.ts'
import { backfill } from './backfill.ts'
import type { RetryRound } from './call-order.ts'
import type { CallServices, CallsParts } from './call-services.ts'
import { withIncidents } from './explain/incidents.ts'
import { handleHistorySync } from './queries/history.ts'
import { listQueues } from './queries/queue-list.ts'
import type { Responder } from './results.ts'

/**
 * The methods in the handler table. Commands (change-tasks.ts) and result calls (results.ts) send their own responses
 * after a commit.
 */
export type TableMethod = Exclude<Method, Command | 'result' | 'end'>
export type CallHandlers = {
  readonly [M in TableMethod]: (
    request: CallRequest<M>,
    responder: Responder,
    round: RetryRound,
  ) => CallResponses[M] | Promise<CallResponses[M]>
}

export function callHandlers(parts: CallsParts, services: CallServices): CallHandlers {
  return {
    // Tasks
    task: ({ id, isBestEffort, wantsRunPayload }) =>
      readTask(
        parts,
        id,
        () =>
          wantsRunPayload === true ? services.details.taskWithRunPayload(id) : services.details.task(id),
        ({ task }) => task === null && isBestEffort !== true,
      ),
    runs: ({ id, limit }) =>
      readTask(parts, id, () => withHistory(parts, id, () => services.details.runs(id, limit))),
    'retry-plan': request => readTask(parts, request.id, () => services.commands.planRetry(request)),
    logs: async ({ id }) => ({
      logs: await readTask(
        parts,
        id,
        () => withHistory(parts, id, () => services.details.logs(id)),
        async logs => logs.length === 0 && (await services.details.task(toTaskId(id))).task === null,
      ),
    }),
    quarantine: ({ isRemote, isolationMs }) => ({
      hasConflict: parts.quarantine.conflictsWith(isRemote, isolationMs),
    }),
    known: ({ id }) => services.details.known(id),
    forecast: async ({ id }) => ({
      forecast: await readTask(parts, id, () => services.forecaster.forecast(id)),
    }),
    queues: () => listQueues(parts, services.queueCounter),
    'queue-counts': ({ ranges }) => services.queueCounter.of(decodeRangeSet(ranges)),
    'queue-load': ({ handlers }) => services.forecaster.ownLoad(handlers),
    explain: async ({ id, at, forecast = true }) => {
      const explanation = await readTask(parts, id, () => services.forecaster.explain(id, at, forecast))
      if (!services.incidents.mayAffect(explanation)) return { explanation }
      return { explanation: withIncidents(explanation, await services.status.read(false)) }
    },
    tasks: request => services.tasks(request),
    'search-tasks': request => services.taskSearches.page(request),
    'scan-tasks': request => services.scanTasks(request),
    backfill: (request, _, round) =>
      parts.order.change([{ id: request.id }], () => backfill(parts, request, round)),
    forget: ({ call }, responder) => {
      services.results.forget(responder, call)
      return {}
    },
    'keep-requests': () => {
      pauseAging(parts.store.requests, parts.now())
      return {}
    },

    // Attempts
    owned: async request => ({ owned: await services.attempts.owned(request) }),
    'confirm-outcomes': async request => ({ isConfirmed: await parts.outcomeCheck.confirm(request) }),
    'confirmed-ranges': request => ({ count: parts.outcomeCheck.countConfirmedRanges(request) }),
    news: async request => ({ news: await services.attempts.news(request) }),
    'step-report': async request => ({ isDone: await parts.lifecycle.steps.receiveReport(request) }),
    'timed-out-step': async request => ({ verdict: await parts.lifecycle.steps.timedOut.receive(request) }),
    'parent-state': async request => ({ state: await parentStateOf(parts.lifecycle.context, request) }),
    'parent-role': request => parentRoleOf(parts.lifecycle.context, services.isSelected, request),
    'child-state': async request => ({ state: await childStateOf(parts.lifecycle.context, request) }),
    attempt: request => delegateToMesh(parts, request),
    outbox: request => delegateToMesh(parts, request),

    // Run history
    history: ({ filter, after, limit, ranges }) =>
      services.history.page(filter, after, limit, rangesOf(ranges)),
    'search-runs': request => services.searchRuns(request),
    'run-counts': ({ filter, ranges }) => services.history.counts(filter, rangesOf(ranges)),
    noted: ({ id, at }) => services.attemptHistory.here(id, at),
    'past-runs': async request => {
      if (parts.mesh() !== undefined) await parts.store.mesh.applyDeferredIn(decodeRangeSet(request.ranges))
      return syncHistory(parts, request)
    },
    'await-replica': request => delegateToMesh(parts, request),
    'run-notes': request => syncHistory(parts, request),

    // Backups
    'copy-history': ({ after, ranges }) => services.backup.page(after, rangesOf(ranges)),
    'restore-history': ({ copy, ranges }) => services.backup.restore(copy, rangesOf(ranges)),
    'backup-open': () => services.backups.open(),
    'backup-read': request => services.backups.read(request),
    'backup-close': ({ backup }) => services.backups.close(backup),
    'backup-step': ({ backup, step }) => services.backups.participant.step(backup, step),

    // Audit log
    audit: ({ query }) => services.audit.page(query),
    'audit-record': ({ changes }) => services.audit.record(changes).then(() => ({})),
    'audit-read': ({ query }) => services.audit.read(query),
    'audit-offer': async ({ positions }) => ({ missing: await parts.auditStore.missing(positions) }),
    'audit-copy': ({ entries, truncatedAt }) => parts.auditStore.add(entries, truncatedAt).then(() => ({})),

    // Settings
    setting: request => services.settings.read(request),
    'change-setting': (request, _, round) =>
      parts.order.change([{ id: request.id }], () => services.settings.change(request, round)),
    'watch-setting': ({ name, known, waitMs }) => parts.watchSetting(name, known, waitMs),

    // Freezes
    freeze: async ({ forMs, why }) => ({ freeze: await parts.freeze.freeze(forMs, why) }),
    thaw: ({ requestId }) => parts.freeze.thaw(requestId),
    frozen: () => parts.freeze.progress(),
    'freeze-state': ({ state }) => parts.freeze.exchange(state),

    // Limits
    'control-queue': ({ change, requestId }) => parts.queueControls.change(change, requestId),
    'queue-controls': ({ controls }) => parts.queueControls.exchange(controls),
    permits: request => parts.permits(request),
    'take-permit': (request, caller) => parts.callPermits.take(caller, request).then(() => ({})),
    'end-permit': ({ permit, state }, caller) => {
      parts.callPermits.end(caller, permit, state)
      return {}
    },
    'back-off': ({ forMs, name, handler, tenant }) => {
      parts.pauses.backOff(forMs, name, handler, tenant)
      return {}
    },
    'end-pause': ({ name }) => {
      parts.pauses.end(name)
      return {}
    },
    cost: ({ handler, payload, attempt }) => services.costQueries.ask(handler, payload, attempt),
    'next-cost': ({ answer }) => services.costQueries.next(answer),

    // This node
    hosts: ({ name, label, tasks }) => services.status.hosts(name, label, tasks),
    status: async ({ own }) => ({ status: await services.status.read(own === true) }),
    ready: async request =>
      localNotReady(parts, request) ??
      (parts.mesh() === undefined ? STANDALONE_READY : await delegateToMesh(parts, request)),
    watch: request => parts.watch(request),
    'report-incident': ({ incident }) => {
      services.incidents.report(incident)
      return {}
    },
    close: ({ graceMs }) => parts.close(graceMs).then(() => ({})),

    // The mesh
    peers: () => ({ addresses: parts.addresses() }),
    token: ({ ttlMs }) => ({ token: createJoinToken(parts, ttlMs) }),
    ring: request => delegateToMesh(parts, request),
    'forget-stores': request => delegateToMesh(parts, request),
    drain: request => delegateToMesh(parts, request),
    recover: request => delegateToMesh(parts, request),
    'abandon-commits': request => delegateToMesh(parts, request),
    clock: () => ({
      now: parts.wallNow(),
      isConfirmed: parts.mesh()?.isClockConfirmed === true,
      group: parts.mesh()?.voters ?? null,
      capabilities: CAPABILITIES,
      name: parts.mesh()?.name,
      ...parts.freeze.word,
      ...announcedControls(parts),
      hasCalendars: parts.calendars.exist || undefined,
    }),
  }
}

/** Runs a query about a task. If the query finds nothing on a node that may lack the task, rejects with the reason. */
async function readTask<T>(
  parts: CallsParts,
  id: string,
  read: () => Promise<T>,
  isAbsent?: (response: T) => boolean | Promise<boolean>,
): Promise<T> {
  const rejection = parts.mesh()?.missingData.absenceRejection(toTaskId(id))
  if (rejection === undefined) return await read()
  const response = await read().catch((error: unknown) => {
    throw isCarillonError(error, 'NOT_FOUND') ? rejection : error
  })
  if (await isAbsent?.(response)) throw rejection
  return response
}

/** Calls `read` once this node has the task's newest runs. */
async function withHistory<T>(parts: CallsParts, id: string, read: () => Promise<T>): Promise<T> {
  const taskId = toTaskId(id)
  const mesh = parts.mesh()
  const rejection = mesh?.missingData.historyRejection(parts.store.rangeOf(taskId))
  const record = rejection && parts.store.inMemory(taskId)
  // A one-off task's only run is in its record until that run ends.
  const needsHistory = record === undefined || record.definition.recurring || !record.hasOpenRun
  if (rejection !== undefined && needsHistory && !(await mesh?.fetchHistoryOf(taskId))) throw rejection
  return await read()
}

/** A node that is still joining announces no queue controls, because they may come from its time outside the mesh. */
function announcedControls({
  freeze,
  queueControls: { all },
}: CallsParts): Pick<CallResponses['clock'], 'queueControls'> {
  return all.length === 0 || freeze.word.freeze === 'unheard' ? {} : { queueControls: all }
}

function syncHistory<R extends CallRequest<'past-runs' | 'run-notes'>>(
  parts: CallsParts,
  request: R,
): Promise<CallResponses[R['method']]> {
  const { history, historyTransfer: copies } = parts.store
  if (history.runHistory === undefined || copies === undefined)
    throw new CarillonError('CONFLICT', 'This node does not store run history.')
  return handleHistorySync(copies, history.runHistory, request) as Promise<CallResponses[R['method']]>
}

function createJoinToken(parts: CallsParts, ttlMs: number | undefined): string {
  const token = parts.token(ttlMs)
  if (token !== undefined) return token
  throw new CarillonError(
    'CONFLICT',
    'Cannot create a join token on a standalone node. Start the node with `listen` (`carillon up --listen`).',
  )
}

/**
 * Returns a "not ready" response if a local problem, such as a full disk, blocks new work. This applies only to
 * immediate health checks (`waitMs` is 0), and not to calls that wait for the mesh to form.
 */
function localNotReady(
  parts: CallsParts,
  { waitMs }: { readonly waitMs: number },
): CallResponses['ready'] | undefined {
  const rejection = waitMs === 0 ? parts.status().refusal : undefined
  return rejection === undefined ? undefined : { ready: false, missing: rejection, isShutOut: false }
}

function delegateToMesh<R extends MeshRequest>(
  parts: CallsParts,
  request: R,
): Promise<CallResponses[R['method']]> {
  const mesh = parts.mesh()
  if (mesh === undefined)
    throw new CarillonError(
      'CONFLICT',
      'This operation needs a mesh, but the node is standalone. Start the node with `listen` (`carillon up --listen`).',
    )
  return mesh.answer(request) as Promise<CallResponses[R['method']]>
}

function rangesOf(text: string | undefined): Set<number> | undefined {
  return text === undefined ? undefined : decodeRangeSet(text)
}

/** A standalone node has no mesh to wait for. */
const STANDALONE_READY: CallResponses['ready'] = { ready: true, missing: null, isShutOut: false }
