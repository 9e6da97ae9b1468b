/** A handler for any worker type. The payload selects its behaviour. */

import { spawn } from 'node:child_process'
import { isMainThread, threadId } from 'node:worker_threads'
import type { Run } from '../../src/index.ts'

export interface Order {
  readonly do:
    | 'answer'
    | 'throw'
    | 'throw-later'
    | 'exit'
    | 'spin'
    | 'ignore'
    | 'heed'
    | 'fill'
    | 'follow-up'
    | 'steps'
    | 'leave-a-child'
    | 'leak'
  readonly value?: unknown
  readonly ms?: number
}

export interface Place {
  readonly pid: number
  readonly thread: number
  readonly isMainThread: boolean
}

const leaked: unknown[] = []

export default async function obedient(run: Run<Order>): Promise<unknown> {
  const { do: what, value, ms = 0 } = run.payload
  const place: Place = { pid: process.pid, thread: threadId, isMainThread }
  if (what === 'answer') {
    run.log('answers', value)
    if (ms > 0) await new Promise(resolve => setTimeout(resolve, ms))
    return { value, attempt: run.attempt, key: run.idempotencyKey, place }
  }
  if (what === 'leak') {
    leaked.push(new Array(1_000_000).fill(0.5))
    return place
  }
  // These actions kill the worker, so log the action first.
  if (what === 'throw-later' || what === 'exit' || what === 'fill') run.log(what)
  if (what === 'throw') throw new RangeError(String(value))
  if (what === 'throw-later') setTimeout(() => Promise.reject(new TypeError('nobody caught this')), 1)
  if (what === 'exit') process.exit(3)
  if (what === 'spin') for (;;);
  if (what === 'fill') {
    const kept: unknown[] = []
    for (;;) kept.push(new Array(100_000).fill(kept.length))
  }
  if (what === 'follow-up') {
    run.schedule({ name: 'obedient', payload: { do: 'answer', value } })
    return place
  }
  if (what === 'steps') {
    const first = await run.step('first', () => 1)
    await run.sleep(20)
    return first + (await run.step('second', () => 2))
  }
  if (what === 'leave-a-child') {
    const { pid } = spawn('sleep', ['600'], { stdio: 'ignore', detached: value === 'detached' })
    run.log(pid)
    if (ms > 0) await new Promise(() => undefined)
    return pid
  }
  if (what === 'heed') {
    await new Promise(resolve => run.signal.addEventListener('abort', resolve))
    return (run.signal.reason as { code?: string }).code
  }
  // Hang forever and ignore the abort signal. The timer keeps the thread alive.
  return new Promise(() => void setInterval(() => undefined, 1000))
}
