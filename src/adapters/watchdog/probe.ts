/** The watchdog's counterpart in the application thread. It answers pings, and samples the stack when interrupted. */

import { channel as channelNamed } from 'node:diagnostics_channel'
import { performance } from 'node:perf_hooks'
import { isMainThread, MessageChannel, type Worker as Thread } from 'node:worker_threads'
import type { ProcessIncident } from '../../model/task/monitoring/process-incident.ts'
import { monotonicNow } from '../system/native-time.ts'
import { runtimeName } from '../system/platform.ts'
import { runSources, type TrackedRun, updateCheckpoints } from './current-run.ts'
import { createMemorySampler } from './memory-sampler.ts'
import type { ProbeMessage, WatchdogRequest } from './messages.ts'
import { StackSampler } from './stack-sampler.ts'

export type WatchdogSettings = Pick<WatchdogRequest, 'thresholdMs' | 'logsToStderr'>

interface ProbeParts {
  readonly thread: Thread
  readonly worker: string
  readonly runs: () => Iterable<TrackedRun>
  /** Sends a client's incident to its node. */
  readonly report: (incident: ProcessIncident) => void
}

/** An interrupt that takes longer than this to arrive has waited for native code. */
const LATE_INTERRUPT_MS = 20

/** Makes `thread` watch this thread until `thread` exits. Only the main thread of Node.js can be interrupted. */
export function startProbe({ thread, worker, runs, report }: ProbeParts, settings: WatchdogSettings): void {
  if (!isMainThread || runtimeName() !== 'Node.js') return
  const { port1: port, port2: watchdog } = new MessageChannel()
  const channel = `carillon:watchdog:${thread.threadId}`
  const stacks = new StackSampler()
  const sampleMemory = createMemorySampler()
  const hasInspector = process.features.inspector && process.permission === undefined
  const inspector = hasInspector ? process.getBuiltinModule('node:inspector') : undefined
  // A debugger's breakpoint would look like a block.
  const canInterrupt = (): boolean => inspector !== undefined && inspector.url() === undefined
  const send = (message: ProbeMessage): void => port.postMessage(message)

  const onInterrupt = (sentAtUptime: number): void => {
    const culprit = stacks.sample((process.uptime() - sentAtUptime) * 1000 > LATE_INTERRUPT_MS)
    send({ type: 'stack', culprit, memory: sampleMemory(culprit), canInterrupt: canInterrupt() })
  }
  let busyBeforeMs = totalBusyMs()
  const pong = (): void => {
    const busyMs = totalBusyMs() - busyBeforeMs
    busyBeforeMs += busyMs
    updateCheckpoints()
    const origins = stacks.takeOrigins()
    const awaited = stacks.timers.takeAwaited()
    send({ type: 'pong', busyMs, origins, awaited, memory: sampleMemory(), canInterrupt: canInterrupt() })
  }

  port.on('message', (message: 'ping' | ProcessIncident) => {
    if (message === 'ping') pong()
    else report(message)
  })
  port.unref()
  // Unlike a global, a channel is also reachable from outside a `vm` context. The function is not a subscriber, because the
  // interrupted code may have filled the stack, and a subscriber's stack overflow would become an uncaught exception.
  const holder = Object.assign(channelNamed(channel), { onInterrupt })
  runSources.add(runs)
  thread.once('exit', () => {
    runSources.delete(runs)
    updateCheckpoints()
    Reflect.deleteProperty(holder, 'onInterrupt')
    port.close()
  })
  pong()
  thread.postMessage({ ...settings, watchdog, worker, channel } satisfies WatchdogRequest, [watchdog])
}

function totalBusyMs(): number {
  return monotonicNow() - performance.nodeTiming.idleTime
}
