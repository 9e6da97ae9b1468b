/**
 * Starts a handler's workers as threads or processes, which are reused across runs.
 *
 * An uncaught exception, process.exit or the memory limit ends only the affected worker. A worker process leads its own
 * process group, which is killed when the worker or this process dies. Programs that a handler spawns with `detached`
 * leave that group and keep running.
 */

import { spawn } from 'node:child_process'
import { readFileSync } from 'node:fs'
import type { Readable, Writable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { startExitGuard } from '../shell/exit-guard.ts'
import { shellWithoutInheritedFiles } from '../shell/inherited-files.ts'
import { onClosed } from '../shell/process-group.ts'
import { createStreamSender, StreamChannel } from '../threads/channels.ts'
import { createThread, inheritableNodeFlags } from '../threads/node-flags.ts'
import { workerProgram } from '../threads/programs.ts'
import { heapMbOf } from './retained-memory.ts'
import { allocateFrameRing, type FrameMessage, SharedFrameReader } from './shared-frames.ts'
import {
  MEMORY_ALLOWANCE_TAG,
  REPLACEMENT_REQUEST_MESSAGE,
  type WorkerHandle,
  type WorkerSpec,
} from './started-worker.ts'

export interface ThreadWorkerData {
  readonly spec: WorkerSpec
  readonly memory: SharedArrayBuffer
}

export function startWorkerThread(spec: WorkerSpec): WorkerHandle {
  const { memoryMb } = spec
  const memory = allocateFrameRing()
  const thread = createThread(workerProgram(), {
    workerData: { spec, memory } satisfies ThreadWorkerData,
    name: `carillon ${spec.name}`,
    execArgv: inheritableNodeFlags(),
    ...(memoryMb === undefined ? {} : { resourceLimits: { maxOldGenerationSizeMb: heapMbOf(memoryMb) } }),
  })
  return {
    start({ frame, closed, replace }) {
      let exitReason: string | undefined
      const frames = new SharedFrameReader(memory, frame)
      thread.on('message', (message: FrameMessage | typeof REPLACEMENT_REQUEST_MESSAGE) =>
        message === REPLACEMENT_REQUEST_MESSAGE ? replace() : frames.message(message),
      )
      thread.on('error', error => {
        exitReason = describeThreadCrash(error, memoryMb)
      })
      // Node emits 'exit' after all of the thread's messages.
      thread.on('exit', code => {
        frames.end()
        closed(exitReason ?? `the handler's thread ended with exit code ${code}`)
      })
    },
    send(bytes) {
      // Transfer the buffer instead of copying it if the frame fills it.
      const { buffer } = bytes
      const fillsBuffer = buffer instanceof ArrayBuffer && buffer.byteLength === bytes.byteLength
      thread.postMessage(bytes, fillsBuffer && bytes.length > 0 ? [buffer] : [])
    },
    kill: () => void thread.terminate(),
  }
}

/** Describes why a thread crashed. The thrown value need not be an Error. */
function describeThreadCrash(error: unknown, memoryMb: number | undefined): string {
  if ((error as { code?: unknown } | null)?.code === 'ERR_WORKER_OUT_OF_MEMORY')
    return `the handler's thread ran out of memory${memoryMb === undefined ? '' : ` (${memoryMb} MB)`}`
  return `the handler's thread crashed with an uncaught exception: ${error instanceof Error ? `${error.name}: ${error.message}` : String(error)}`
}

/** Interval between RSS checks. V8 limits only the heap, not buffers and other native memory. */
const MEMORY_CHECK_INTERVAL_MS = 250
const PAGE_BYTES = 4096
const MIB = 1024 * 1024

export function startWorkerProcess(spec: WorkerSpec): WorkerHandle {
  const { memoryMb } = spec
  const { file, args } = shellWithoutInheritedFiles('exec "$@"', [0, 1, 2, 3, 4])
  const heap = memoryMb === undefined ? [] : [`--max-old-space-size=${heapMbOf(memoryMb)}`]
  const entry = workerProgram()
  const program = [
    process.execPath,
    ...inheritableNodeFlags(),
    ...heap,
    // A script is too long for an argument, so Node.js reads it from stdin.
    'script' in entry ? '-' : fileURLToPath(entry),
    JSON.stringify(spec),
  ]
  const child = spawn(file, [...args, file, ...program], {
    detached: true,
    env: { SHLVL: '1', ...process.env },
    // Descriptor 3 carries frames to the worker, and descriptor 4 carries frames from it.
    stdio: ['script' in entry ? 'pipe' : 'ignore', 'inherit', 'inherit', 'pipe', 'pipe'],
  })
  // A write fails only if the process has died, which its 'close' event reports.
  if ('script' in entry) child.stdin?.on('error', () => undefined).end(entry.script)
  const channel = new StreamChannel(
    child.stdio[4] as Readable,
    createStreamSender(child.stdio[3] as Writable),
  )
  const endGuard = child.pid === undefined ? undefined : startExitGuard('kill -9 -"$1"', [`${child.pid}`])
  const kill = (): void => {
    try {
      if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL')
    } catch {
      // The process group has already exited.
    }
  }
  return {
    start({ frame, closed, replace }) {
      let exitReason: string | undefined
      let allowed = (memoryMb ?? 0) * MIB
      const onFrame = (bytes: Uint8Array): void => {
        if (bytes.length === 0) replace()
        else if (bytes[0] === MEMORY_ALLOWANCE_TAG) allowed = Buffer.from(bytes).readDoubleLE(1)
        else frame(bytes)
      }
      // Kill the worker if its stream closes or contains invalid frames.
      channel.start({ frame: onFrame, closed: kill })
      const watch = watchMemory(child.pid, memoryMb === undefined ? undefined : () => allowed, () => {
        exitReason = `the handler's process used more than ${memoryMb} MB of memory`
        kill()
      })
      child.once('error', error => closed(`the handler's process can't be started: ${error.message}`))
      child.once('exit', (code, signal) => {
        clearInterval(watch)
        const limit =
          signal === 'SIGABRT' && memoryMb !== undefined
            ? `, possibly because it exceeded its memory limit of ${memoryMb} MB`
            : ''
        exitReason ??= `the handler's process ended with ${signal ?? `exit code ${code}`}${limit}`
        kill()
        endGuard?.()
      })
      // Wait for 'close' instead of 'exit', so that all of the worker's frames have been read.
      onClosed(child, [child.stdio[4] as Readable], () => closed(exitReason as string))
    },
    send: bytes => channel.send(bytes),
    kill,
  }
}

function watchMemory(
  pid: number | undefined,
  allowed: (() => number) | undefined,
  exceeded: () => void,
): NodeJS.Timeout | undefined {
  if (pid === undefined || allowed === undefined || process.platform !== 'linux') return undefined
  return setInterval(() => {
    if (residentBytes(pid) > allowed()) exceeded()
  }, MEMORY_CHECK_INTERVAL_MS).unref()
}

/** Returns a process's RSS, or 0 if it has exited. */
function residentBytes(pid: number): number {
  try {
    return Number(readFileSync(`/proc/${pid}/statm`, 'latin1').split(' ')[1]) * PAGE_BYTES
  } catch {
    return 0
  }
}
