/** The application that each node of the `scaling` benchmark runs. Its tasks match those of the `usual` benchmark. */

import { randomBytes } from 'node:crypto'
import type { Node, Run } from '../src/index.ts'
import { sleep } from './measure.ts'

export interface Workload {
  /** The number of concurrent loops on each node. */
  readonly callers: number
  /** The number of tasks per `schedule()` call. */
  readonly batch: number
  readonly hasKey: boolean
}

/** A node's activity since its previous report. */
export interface LoadReport {
  /** The IDs of the tasks that `schedule()` acknowledged. */
  readonly scheduled: readonly string[]
  /** The IDs of the tasks whose handler has finished. */
  readonly ran: readonly string[]
  /** The number of calls that timed out. Their tasks do not count towards the throughput. */
  readonly failedCalls: number
  /** When the latest handler finished, in epoch ms. */
  readonly lastRanAt: number
}

const PAYLOAD_BYTES = 1000
const HANDLER_MS = 5
/** The text is larger than any window that a compressor searches for repetitions. */
const RANDOM_BYTES = 768 * 1024

export class ScalingLoad {
  readonly #scheduled: string[] = []
  readonly #ran: string[] = []
  #text: string | undefined
  #created = 0
  #failedCalls = 0
  #lastRanAt = 0

  readonly handler = async (run: Run<unknown>): Promise<void> => {
    await sleep(HANDLER_MS)
    this.#ran.push(run.taskId)
    this.#lastRanAt = Date.now()
  }

  /** Schedules tasks as fast as the mesh accepts them, until `until` in epoch ms. */
  async schedule(node: Pick<Node, 'schedule'>, workload: Workload, until: number): Promise<void> {
    const { callers, batch, hasKey } = workload
    const loop = async (): Promise<void> => {
      while (Date.now() < until) {
        try {
          const handles =
            batch === 1
              ? [await node.schedule(this.#nextTask(hasKey))]
              : await node.schedule(Array.from({ length: batch }, () => this.#nextTask(hasKey)))
          for (const { id } of handles) this.#scheduled.push(id)
        } catch (error) {
          const { code } = error as { code?: string }
          if (code !== 'NOT_DURABLE' && code !== 'NOT_OWNER') throw error
          this.#failedCalls++
        }
      }
    }
    await Promise.all(Array.from({ length: callers }, loop))
  }

  report(): LoadReport {
    const failedCalls = this.#failedCalls
    this.#failedCalls = 0
    return {
      failedCalls,
      scheduled: this.#scheduled.splice(0),
      ran: this.#ran.splice(0),
      lastRanAt: this.#lastRanAt,
    }
  }

  #nextTask(hasKey: boolean): { name: string; payload: { text: string }; key?: string } {
    this.#text ??= randomBytes(RANDOM_BYTES).toString('base64')
    const from = (++this.#created * PAYLOAD_BYTES) % (this.#text.length - PAYLOAD_BYTES)
    const payload = { text: this.#text.slice(from, from + PAYLOAD_BYTES) }
    return { name: 'load', payload, ...(hasKey && { key: `${process.pid}-${this.#created}` }) }
  }
}
