/**
 * `carillon up`: runs a node or a worker as a process. It loads the handlers, imports crontabs like
 * `import crontab --prune`, and prints each run. SIGINT and SIGTERM shut the process down gracefully. SIGHUP either
 * reloads the crontabs or stops the process (see crontabs.ts).
 */

import { REAL_TIME } from '../../adapters/system/real-time.ts'
import { widenThreadPool } from '../../adapters/threads/thread-pool.ts'
import { withAnnouncedCommands } from '../../api/handlers/announced-commands.ts'
import type { Run } from '../../api/handlers/run.ts'
import { closeOnSignals } from '../../api/process-signals.ts'
import type { Handlers } from '../../api/types.ts'
import { isCarillonError, isTransientError } from '../../errors.ts'
import { tryAgain } from '../../lib/time/try-again.ts'
import { formatExactDuration } from '../../model/task/schedule/duration.ts'
import { EXIT, usageError } from '../arguments.ts'
import { type CommandContext, toCliFailure } from '../context.ts'
import { applyCrontabsAtStart, installSighupHandler, printUpcoming } from './crontabs.ts'
import type { Daemon, TaskCalls } from './daemon.ts'
import { RebootLines } from './reboot-lines.ts'
import type { UpReport } from './up-report.ts'
import { loadSettings, type Settings } from './up-settings.ts'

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
  const { report, crontabs, graceMs } = settings
  const notifyReady = await loadReadyNotifier(context, report)
  // Resolves when the allowlist of shell commands is complete. Until then, a command must not be rejected: if a crontab
  // is damaged, the commands of its stored tasks are added only after the node has started.
  const allowed = Promise.withResolvers<void>()
  const rebootLines = new RebootLines(settings)
  const command = await commandHandler(settings, allowed.promise, rebootLines)
  const handlers = { ...(command === undefined ? {} : { command }), ...settings.node.handlers } as Handlers
  const daemon = await openDaemon(settings, handlers, notifyReady)
  rebootLines.waitForMesh(daemon)
  let isCloseReported = false
  const reportClosed = (): void => {
    if (isCloseReported) return
    isCloseReported = true
    report.printJson('stopped', {})
    report.print(`carillon: closed; ${daemon.closedText()}`)
  }
  const close = async (): Promise<void> => {
    const directRuns = rebootLines.stop(graceMs)
    await daemon.close({ graceMs }).finally(() => directRuns)
  }
  const closable = { closed: daemon.closed, close }
  const stop = closeOnSignals(closable, {
    onStop: signal => void reportStopping(daemon, report, graceMs, signal),
    onClosed: error => {
      if (error !== undefined) return report.fail(error)
      reportClosed()
      return EXIT.done
    },
  })
  context.world.onBrokenPipe = () => void close().catch(() => undefined)
  // The daemon starts after the handler is installed, because a user may send SIGHUP as soon as the first line appears.
  const started = Promise.resolve().then(() => daemon.start())
  const rereading = installSighupHandler(context, started, settings, () => stop('SIGHUP'))
  const timer =
    settings.forMs === undefined
      ? undefined
      : setTimeout(() => void close().catch(() => undefined), settings.forMs)
  try {
    const node = await started
    if (node === undefined) {
      reportClosed()
      return EXIT.done
    }
    const applied = await retryStartupStep(report, () =>
      applyCrontabsAtStart(context, node, crontabs, settings),
    )
    allowed.resolve()
    for (const { path, tasks } of settings.tasks)
      await retryStartupStep(report, () => scheduleAtStart(node, path, tasks))
    for (const crontab of applied) await retryStartupStep(report, () => rebootLines.schedule(node, crontab))
    printUpcoming(context, applied, report)
    report.printUnlessQuiet('\n  fired                late     what')
    report.flush()
    notifyReady?.()
    await daemon.closed.finally(settings.ownLines.watch(node, report))
  } catch (error) {
    await daemon.close({ graceMs: 0 }).catch(() => undefined)
    // CLOSED is not a failure. It means that the node was stopped, or `--for` expired, during startup.
    if (!isCarillonError(error, 'CLOSED')) {
      await rebootLines.stop(0)
      throw error
    }
    await daemon.closed
  } finally {
    allowed.resolve()
    clearTimeout(timer)
    rereading.stop()
    await rebootLines.stop(graceMs)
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

async function openDaemon(settings: Settings, handlers: Handlers, notifyReady?: () => void): Promise<Daemon> {
  const { workerDir } = settings
  if (workerDir === undefined) return (await import('./node-daemon.ts')).openNodeDaemon(settings, handlers)
  const { WorkerDaemon } = await import('./worker-daemon.ts')
  return new WorkerDaemon(settings, workerDir, handlers, notifyReady)
}

/**
 * Creates the shell handler. Returns undefined if no commands are allowed. `complete` resolves once startup has filled
 * the allowlist.
 */
async function commandHandler(
  { allowed, isInMesh, node: { commands } }: Settings,
  complete: Promise<void>,
  rebootLines: RebootLines,
): Promise<Handlers[string] | undefined> {
  if (commands === undefined) return undefined
  const [{ defineHandler }, { checkAllowed, shellHandler }] = await Promise.all([
    import('../../api/handlers/define-handler.ts'),
    import('../../adapters/shell/shell.ts'),
  ])
  const shell = shellHandler({ allow: allowed ?? true, complete })
  const handler = (run: Run<unknown>): unknown => (rebootLines.admit(run) ? shell(run) : undefined)
  if (allowed === undefined) return handler
  // In a mesh, do not reject commands at scheduling time, because another node may allow them.
  if (isInMesh) return withAnnouncedCommands(handler, allowed)
  let isComplete = false
  void complete.then(() => {
    isComplete = true
  })
  const validate = (value: unknown) => {
    try {
      if (isComplete) checkAllowed(value, allowed)
      return { value }
    } catch (error) {
      return { issues: [{ message: (error as Error).message }] }
    }
  }
  return defineHandler({ payload: { '~standard': { version: 1, vendor: 'carillon', validate } } }, handler)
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
    isTransient: mayPass,
    onFirstRetry: waits,
  })
}

function mayPass(error: unknown): boolean {
  return isTransientError(error) || isCarillonError(error, 'NOT_CONNECTED')
}

async function scheduleAtStart(node: TaskCalls, path: string, tasks: readonly object[]): Promise<void> {
  if (tasks.length === 0) return
  try {
    await node.schedule(tasks as never)
  } catch (error) {
    if (isCarillonError(error, 'CLOSED')) throw error
    // Part of the batch may already be stored. Retry only if every task has an ID or key that prevents duplicates.
    if (mayPass(error) && tasks.every(task => 'id' in task || 'key' in task)) throw error
    const { message } = toCliFailure(error)
    throw usageError(`Cannot schedule the tasks exported by ${path}: ${message}`)
  }
}

async function reportStopping(
  daemon: Daemon,
  report: UpReport,
  graceMs: number,
  signal: string,
): Promise<void> {
  const running = await daemon.runningCount()
  report.printJson('stopping', { signal, running, graceMs })
  const what =
    running === 0
      ? ''
      : `: waiting up to ${formatExactDuration(graceMs)} for ${running} ${running === 1 ? 'running handler' : 'running handlers'}`
  report.print(`carillon: stopping${what}; press Ctrl-C again to exit immediately`)
}
