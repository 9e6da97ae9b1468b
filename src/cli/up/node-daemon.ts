/** The process of `carillon up` without `--worker`: a node that stores tasks. */

import { existsSync } from 'node:fs'
import { DATABASE } from '../../adapters/network/addresses.ts'
import { databaseName } from '../../adapters/stores/databases/database-server.ts'
import { createNode } from '../../api/create-node.ts'
import type { Handlers, Node } from '../../api/types.ts'
import { isTransientError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { frozenText } from '../../model/task/controls/freeze.ts'
import { hasPendingRuns } from '../../model/task/views.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'
import { CliError, EXIT, pluralize } from '../arguments.ts'
import type { Daemon, TaskCalls } from './daemon.ts'
import { nodeText, portFallbackNotice, waitUntilMeshReady } from './mesh-options.ts'
import type { Settings } from './up-settings.ts'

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

export async function openNodeDaemon(settings: Settings, handlers: Handlers): Promise<Daemon> {
  const { report, dataDir, store } = settings
  await checkPorts(settings)
  const began = performance.now()
  const startedAt = Date.now()
  const node: Node = await createNode({ ...settings.node, handlers })
  // Subscribe before the next await, so that startup events are reported too.
  for (const type of REPORTED_EVENTS) node.on(type, (event: EngineEvent) => report.event(event))
  let isDrained = false
  node.on('drained', () => {
    isDrained = true
  })
  return {
    closed: node.closed,
    close: options => node.close(options),
    start: () => reportStart(node, settings, Math.round(performance.now() - began), startedAt),
    // The engine handles calls in order, so it answers this call before it starts closing.
    runningCount: () =>
      node.status().then(
        status => status.runningHere ?? status.runs.running,
        () => 0,
      ),
    isFrozen: () =>
      node.status().then(
        ({ freeze }) => freeze !== undefined,
        () => true,
      ),
    closedText: () => {
      if (isDrained) return "the other nodes have taken over this node's tasks"
      return dataDir === undefined && store === undefined
        ? 'the node ran in memory, so its tasks were discarded'
        : 'scheduled tasks are saved and resume at the next start'
    },
  }
}

/** Describes the node, and waits for its mesh. Resolves with undefined if the node closes first. */
async function reportStart(
  node: Node,
  settings: Settings,
  startMs: number,
  startedAt: number,
): Promise<TaskCalls | undefined> {
  const { report, dataDir } = settings
  const url = node.http?.url
  const { listen, advertise, nodeName } = settings.node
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
  if (!(await waitUntilMeshReady(node, report, settings.node))) return undefined
  const { kept, why } = await countStoredTasks(node, startedAt)
  if (why !== undefined) report.warn(`Could not count all stored tasks: ${why}`)
  if (kept > 0) {
    const least = why === undefined ? '' : 'at least '
    const tasks =
      kept > COUNTED_TASKS_MAX ? `more than ${COUNTED_TASKS_MAX} tasks` : `${least}${pluralize(kept, 'task')}`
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
  return node as Node & TaskCalls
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
