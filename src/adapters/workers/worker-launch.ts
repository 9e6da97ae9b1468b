/**
 * Starts the workers of a handler, each in a thread or in a process, which is kept for the runs to come.
 *
 * What kills a thread (an exception, process.exit, its memory limit) kills that thread alone. A process leads a process
 * group, which ends with it, also if this process is killed.
 *
 * Hazard: a program that a handler puts into a group of its own (`detached`) goes on.
 */

import { spawn } from 'node:child_process'
import { readFileSync } from 'node:fs'
import type { Readable, Writable } from 'node:stream'
import { fileURLToPath } from 'node:url'
import { Worker as Thread } from 'node:worker_threads'
import { startExitGuard } from '../shell/exit-guard.ts'
import { plainShell } from '../shell/process-group.ts'
import { StreamChannel, sendByStream } from '../threads/channels.ts'
import { heapMbOf } from './left-memory.ts'
import { type FrameMessage, SharedFrameReader, sharedFrames } from './shared-frames.ts'
import {
  ALLOW,
  plainFlags,
  REPLACE_THREAD,
  type WorkerBody,
  type WorkerSpec,
  workerHost,
} from './started-worker.ts'

export interface ThreadWorkerData {
  readonly spec: WorkerSpec
  readonly memory: SharedArrayBuffer
}

export function startWorkerThread(spec: WorkerSpec): WorkerBody {
  const { memoryMb } = spec
  const memory = sharedFrames()
  const thread = new Thread(workerHost(), {
    workerData: { spec, memory } satisfies ThreadWorkerData,
    name: `carillon ${spec.name}`,
    execArgv: plainFlags(),
    ...(memoryMb === undefined ? {} : { resourceLimits: { maxOldGenerationSizeMb: heapMbOf(memoryMb) } }),
  })
  return {
    start({ frame, closed, replace }) {
      let death: string | undefined
      const frames = new SharedFrameReader(memory, frame)
      thread.on('message', (message: FrameMessage | typeof REPLACE_THREAD) =>
        message === REPLACE_THREAD ? replace() : frames.message(message),
      )
      thread.on('error', error => {
        death = deathBy(error, memoryMb)
      })
      // It comes after all messages.
      thread.on('exit', code => {
        frames.end()
        closed(death ?? `the handler's thread ended with exit code ${code}`)
      })
    },
    send(bytes) {
      // Frames fill their buffers, so these can be handed over.
      const { buffer } = bytes
      const isWhole = buffer instanceof ArrayBuffer && buffer.byteLength === bytes.byteLength
      thread.postMessage(bytes, isWhole && bytes.length > 0 ? [buffer] : [])
    },
    kill: () => void thread.terminate(),
  }
}

/** Anything can be thrown. */
function deathBy(error: unknown, memoryMb: number | undefined): string {
  if ((error as { code?: unknown } | null)?.code === 'ERR_WORKER_OUT_OF_MEMORY')
    return `the handler's thread ran out of memory${memoryMb === undefined ? '' : ` (${memoryMb} MB)`}`
  return `the handler's thread crashed with an uncaught exception: ${error instanceof Error ? `${error.name}: ${error.message}` : String(error)}`
}

/** V8 keeps its heap within the limit; what is beside that, buffers above all, is looked at so often, ms. */
const LOOK_MS = 250
const PAGE_BYTES = 4096
const MIB = 1024 * 1024

export function startWorkerProcess(spec: WorkerSpec): WorkerBody {
  const { memoryMb } = spec
  const { file, args } = plainShell('exec "$@"', [0, 1, 2, 3, 4])
  const heap = memoryMb === undefined ? [] : [`--max-old-space-size=${heapMbOf(memoryMb)}`]
  const program = [
    process.execPath,
    ...plainFlags(),
    ...heap,
    fileURLToPath(workerHost()),
    JSON.stringify(spec),
  ]
  const child = spawn(file, [...args, file, ...program], {
    detached: true,
    env: { SHLVL: '1', ...process.env },
    // Frames to it, and frames from it.
    stdio: ['ignore', 'inherit', 'inherit', 'pipe', 'pipe'],
  })
  const channel = new StreamChannel(child.stdio[4] as Readable, sendByStream(child.stdio[3] as Writable))
  const endGuard = child.pid === undefined ? undefined : startExitGuard('kill -9 -"$1"', [`${child.pid}`])
  const kill = (): void => {
    try {
      if (child.pid !== undefined) process.kill(-child.pid, 'SIGKILL')
    } catch {
      // Nothing is left of the group.
    }
  }
  return {
    start({ frame, closed, replace }) {
      let death: string | undefined
      let allowed = (memoryMb ?? 0) * MIB
      const take = (bytes: Uint8Array): void => {
        if (bytes.length === 0) replace()
        else if (bytes[0] === ALLOW) allowed = Buffer.from(bytes).readDoubleLE(1)
        else frame(bytes)
      }
      // What says something else than frames is no worker any more.
      channel.start({ frame: take, closed: kill })
      const watch = watchMemory(child.pid, memoryMb === undefined ? undefined : () => allowed, () => {
        death = `the handler's process used more than ${memoryMb} MB of memory`
        kill()
      })
      child.once('error', error => closed(`the handler's process can't be started: ${error.message}`))
      child.once('exit', (code, signal) => {
        clearInterval(watch)
        const limit = signal === 'SIGABRT' && memoryMb !== undefined ? `, with a heap of ${memoryMb} MB` : ''
        death ??= `the handler's process ended with ${signal ?? `exit code ${code}`}${limit}`
        kill()
        endGuard?.()
      })
      // All that it said has come by then.
      child.once('close', () => closed(death as string))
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
  }, LOOK_MS).unref()
}

/** 0 if it has ended. */
function residentBytes(pid: number): number {
  try {
    return Number(readFileSync(`/proc/${pid}/statm`, 'latin1').split(' ')[1]) * PAGE_BYTES
  } catch {
    return 0
  }
}
