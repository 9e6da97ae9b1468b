/**
 * `carillon up`: runs a node as a process. It loads the handlers, imports crontabs like `import crontab --prune`, and
 * prints each run. SIGINT and SIGTERM shut the node down gracefully. SIGHUP either reloads the crontabs or stops the
 * node (see crontabs.ts).
 */

import { existsSync } from 'node:fs'
import { DATABASE } from '../../adapters/network/addresses.ts'
import { databaseName } from '../../adapters/stores/databases/database-server.ts'
import { instanceName } from '../../adapters/system/process-identity.ts'
import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { widenThreadPool } from '../../adapters/threads/thread-pool.ts'
import type { Handlers, Node } from '../../api/types.ts'
import { isCarillonError, isTransientError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { tryAgain } from '../../lib/try-again.ts'
import { frozenText } from '../../model/task/freeze.ts'
import { formatExactDuration } from '../../model/task/schedule/duration.ts'
import { hasPendingRuns } from '../../model/task/views.ts'
import type { EngineEvent } from '../../model/wire/calls.ts'
import { CliError, EXIT, pluralize, usageError } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import { applyCrontabsAtStart, installSighupHandler, printUpcoming, runRebootLines } from './crontabs.ts'
import { nodeText, portFallbackNotice, waitUntilMeshReady } from './mesh-options.ts'
import type { UpReport } from './up-report.ts'
import { loadSettings, type Settings } from './up-settings.ts'

const REPORTED_EVENTS = [
  'run',
  'retry',
  'missed',
  'no-worker',
  'late-end',
  'clock-jump',
  'store-full',
  'dead-letters-discarded',
  'member',
  'changed',
  'drained',
  'refused',
] as const
/**
 * Follows the API's URL in the startup output if nobody can know the token. Without a data directory, the generated
 * token is not written to any file.
 */
const UNSTORED_TOKEN_NOTICE =
  ', with a token that is not stored anywhere. To use the API, set CARILLON_TOKEN for the node and its clients.'
/** Counting the stored tasks at startup stops at this number. */
const COUNTED_TASKS_MAX = 10_000

export async function up(context: CommandContext): Promise<number> {
  widenThreadPool()
  const settings = await loadSettings(context)
  try {
    return await run(context, settings)
  } catch (error) {
    return settings.report.fail(error)
  }
}

async function run(context: CommandContext, settings: Settings): Promise<number> {
  const { report, crontabs, dataDir, store, graceMs } = settings
  await checkPorts(settings)
  const notifyReady = await loadReadyNotifier(context, report)
  const [{ createNode }, { closeOnSignals }] = await Promise.all([
    import('../../api/create-node.ts'),
    import('../../api/process-signals.ts'),
  ])
  const began = performance.now()
  const startedAt = Date.now()
  // Resolves when the allowlist of shell commands is complete. Until then, a command must not be rejected: if a crontab
  // is damaged, the commands of its stored tasks are added only after the node has started.
  const allowed = Promise.withResolvers<void>()
  const command = await commandHandler(settings, allowed.promise)
  const handlers = { ...(command === undefined ? {} : { command }), ...settings.node.handlers } as Handlers
  const node: Node = await createNode({ ...settings.node, handlers })
  // Subscribe before the next await, so that startup events are reported too.
  for (const type of REPORTED_EVENTS) node.on(type, (event: EngineEvent) => report.event(event))
  let isDrained = false
  node.on('drained', () => {
    isDrained = true
  })
  let isCloseReported = false
  const reportClosed = (): void => {
    if (isCloseReported) return
    isCloseReported = true
    report.printJson('stopped', {})
    const kept =
      dataDir === undefined && store === undefined
        ? 'the node ran in memory, so its tasks were discarded'
        : 'scheduled tasks are saved and resume at the next start'
    report.print(
      `carillon: closed; ${isDrained ? "the other nodes have taken over this node's tasks" : kept}`,
    )
  }
  const stop = closeOnSignals(node, {
    graceMs,
    onStop: signal => void reportStopping(node, report, graceMs, signal),
    onClosed: error => {
      if (error !== undefined) return report.fail(error)
      reportClosed()
      return EXIT.done
    },
  })
  context.world.onBrokenPipe = () => void node.close({ graceMs }).catch(() => undefined)
  const rereading = installSighupHandler(context, node, settings, () => stop('SIGHUP'))
  const timer =
    settings.forMs === undefined
      ? undefined
      : setTimeout(() => void node.close({ graceMs }).catch(() => undefined), settings.forMs)
  try {
    const startMs = Math.round(performance.now() - began)
    const url = node.http?.url
    const { listen, advertise, nodeName = instanceName() } = settings.node
    const who = listen === DATABASE ? `instance ${nodeName}` : nodeText(node, advertise)
    report.print(`carillon: ${who}, ${storageText(settings)}, started in ${startMs} ms. Ctrl-C ends it.`)
    const moved = portFallbackNotice(node, settings.node)
    if (moved !== undefined) {
      report.print(`  ${moved}`)
      report.printJson('port-taken', { line: moved })
    }
    if (url !== undefined)
      report.printUnlessQuiet(`  HTTP API at ${url}${settings.isApiOpen ? '' : UNSTORED_TOKEN_NOTICE}`)
    if (node.monitor !== undefined) report.printUnlessQuiet(`  metrics and health at ${node.monitor.url}`)
    report.printUnlessQuiet('')
    if (!(await waitUntilMeshReady(node, report, settings.node))) {
      reportClosed()
      return EXIT.done
    }
    const { kept, why } = await countStoredTasks(node, startedAt)
    if (why !== undefined) report.warn(`Could not count all stored tasks: ${why}`)
    if (kept > 0) {
      const least = why === undefined ? '' : 'at least '
      const tasks =
        kept > COUNTED_TASKS_MAX
          ? `more than ${COUNTED_TASKS_MAX} tasks`
          : `${least}${pluralize(kept, 'task')}`
      // In a mesh the tasks may come from other nodes.
      report.printUnlessQuiet(
        node.address === undefined ? `  kept from the last start: ${tasks}` : `  the mesh has ${tasks}`,
      )
    }
    const { freeze } = await node.status()
    if (freeze !== undefined)
      report.warn(
        `The mesh is ${printable(frozenText(freeze, at => new Date(at).toISOString()))}. No runs start until the freeze expires or you run \`carillon thaw\`.`,
      )
    report.printJson('started', {
      dataDir: dataDir ?? null,
      slot: node.slot ?? null,
      address: node.address ?? null,
      url: url ?? null,
      monitor: node.monitor?.url ?? null,
      pid: process.pid,
      startMs,
      kept,
    })
    const applied = await retryStartupStep(report, () =>
      applyCrontabsAtStart(context, node, crontabs, settings),
    )
    allowed.resolve()
    for (const { path, tasks } of settings.tasks)
      await retryStartupStep(report, () => scheduleAtStart(node, path, tasks))
    for (const crontab of applied) await retryStartupStep(report, () => runRebootLines(node, crontab))
    printUpcoming(context, applied, report)
    report.printUnlessQuiet('\n  fired                late     what')
    report.flush()
    notifyReady?.()
    await node.closed
  } catch (error) {
    await node.close({ graceMs: 0 }).catch(() => undefined)
    // CLOSED is not a failure. It means that the node was stopped, or `--for` expired, during startup.
    if (!isCarillonError(error, 'CLOSED')) throw error
    await node.closed
  } finally {
    allowed.resolve()
    clearTimeout(timer)
    rereading.stop()
  }
  reportClosed()
  return EXIT.done
}

/** Returns the readiness notifier, or undefined if neither systemd nor PM2 is waiting for this process. */
async function loadReadyNotifier(
  { world }: CommandContext,
  report: UpReport,
): Promise<(() => void) | undefined> {
  if (world.env.NOTIFY_SOCKET === undefined && world.env.wait_ready === undefined) return undefined
  return (await import('../deploy/supervisor.ts')).createReadyNotifier(text => report.warn(text))
}

/** Checks the ports before a first start, so that a port conflict does not leave a new data directory behind. */
async function checkPorts({ dataDir, node: { http, monitor, listen } }: Settings): Promise<void> {
  if (dataDir === undefined || existsSync(dataDir)) return
  const wanted = [
    ['--http', typeof http === 'object' ? http.listen : http],
    ['--monitor', typeof monitor === 'object' ? monitor.listen : monitor],
    // Without an explicit port, the node can fall back to a free one.
    ['--listen', listen !== undefined && /:\d+$/.test(listen) ? listen : undefined],
  ] as const
  const { port } = await import('../doctor/machine-checks.ts')
  for (const [flag, address] of wanted) {
    if (address === undefined) continue
    const { state, text, advice } = await port(flag, address)
    if (state === 'failure')
      throw new CliError(EXIT.failed, 'LISTEN_FAILED', `Cannot start the node: ${text}. ${advice}`)
  }
}

/**
 * Creates the shell handler for an allowlist. Returns undefined if all commands or none are allowed. `complete`
 * resolves once startup has filled the allowlist.
 */
async function commandHandler(
  { allowed, node: { listen, join } }: Settings,
  complete: Promise<void>,
): Promise<Handlers[string] | undefined> {
  if (allowed === undefined) return undefined
  const [{ defineHandler }, { isAllowed, commandNotAllowedMessage, shellHandler }] = await Promise.all([
    import('../../api/handlers/define-handler.ts'),
    import('../../adapters/shell/shell.ts'),
  ])
  const handler = shellHandler({ allow: allowed, complete })
  // In a mesh, do not reject commands at scheduling time, because another node may allow them.
  if (listen !== undefined || join !== undefined) return handler
  let isComplete = false
  void complete.then(() => {
    isComplete = true
  })
  const validate = (value: unknown) => {
    const { command } = (value ?? {}) as { readonly command?: unknown }
    const isRefused = isComplete && typeof command === 'string' && !isAllowed(command, allowed)
    return isRefused ? { issues: [{ message: commandNotAllowedMessage(command) }] } : { value }
  }
  return defineHandler({ payload: { '~standard': { version: 1, vendor: 'carillon', validate } } }, handler)
}

function storageText({ dataDir, store }: Settings): string {
  if (store !== undefined) return `tasks in ${databaseName(store)}`
  return dataDir === undefined ? 'in memory' : `data in ${dataDir}`
}

/**
 * Counts the stored tasks. A standalone node also counts the tasks that have finished since startup. A transient error
 * must not stop the node, so it yields a partial count with the message in `why`.
 */
export async function countStoredTasks(
  node: Pick<Node, 'tasks' | 'runs' | 'address'>,
  startedAt: number,
): Promise<{ readonly kept: number; readonly why?: string }> {
  const ids = new Set<string>()
  try {
    for await (const task of node.tasks()) {
      if (hasPendingRuns(task)) ids.add(task.id)
      if (ids.size > COUNTED_TASKS_MAX) return { kept: ids.size }
    }
    if (node.address !== undefined) return { kept: ids.size }
    for await (const { task } of node.runs({ since: startedAt })) {
      ids.add(task)
      if (ids.size > COUNTED_TASKS_MAX) break
    }
  } catch (error) {
    if (!isTransientError(error)) throw error
    return { kept: ids.size, why: error.message }
  }
  return { kept: ids.size }
}

const RETRY_DELAY_MS = 1000

/**
 * Retries a startup step after transient errors, so that the node survives a slowly recovering mesh. Retrying is safe
 * because the scheduled tasks have IDs.
 */
function retryStartupStep<T>(report: UpReport, work: () => Promise<T>): Promise<T> {
  const waits = ({ message }: Error): void =>
    report.warn(`Startup is delayed and will be retried: ${message}`)
  return tryAgain(REAL_TIME, work, {
    pauseMs: RETRY_DELAY_MS,
    isTransient: isTransientError,
    onFirstRetry: waits,
  })
}

async function scheduleAtStart(node: Node, path: string, tasks: readonly object[]): Promise<void> {
  if (tasks.length === 0) return
  try {
    await node.schedule(tasks as never)
  } catch (error) {
    if (isCarillonError(error, 'CLOSED')) throw error
    // Part of the batch may already be stored. Retry only if every task has an ID or key that prevents duplicates.
    if (isTransientError(error) && tasks.every(task => 'id' in task || 'key' in task)) throw error
    const { message } = toCliFailure(error)
    throw usageError(`Cannot schedule the tasks exported by ${path}: ${message}`)
  }
}

async function reportStopping(node: Node, report: UpReport, graceMs: number, signal: string): Promise<void> {
  // Count the runs that were in flight when the signal arrived. The engine handles calls in order, so it answers this
  // call before it starts closing.
  const running = await node.status().then(
    status => status.runningHere ?? status.runs.running,
    () => 0,
  )
  report.printJson('stopping', { signal, running, graceMs })
  const what =
    running === 0
      ? ''
      : `: waiting up to ${formatExactDuration(graceMs)} for ${running} ${running === 1 ? 'running handler' : 'running handlers'}`
  report.print(`carillon: stopping${what}; press Ctrl-C again to exit immediately`)
}
