/** Starts, queries and stops the process of one node in the rolling-restart soak test. */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import type { NodeRequest, NodeSettings } from './rolling-restart-child.ts'

interface Response {
  readonly number: number
  readonly value?: unknown
  readonly error?: string
}

export class NodeProcess {
  readonly #child: ChildProcess
  readonly #exited: Promise<unknown[]>
  /** By request number. Number 0 is the child's startup message. */
  readonly #pending = new Map<number, PromiseWithResolvers<unknown>>()
  #nextNumber = 1
  #monitorUrl: string | undefined

  constructor(settings: NodeSettings) {
    this.#child = fork(new URL('rolling-restart-child.ts', import.meta.url), [JSON.stringify(settings)])
    this.#child.on('message', (response: Response) => this.#onResponse(response))
    this.#exited = once(this.#child, 'exit')
    this.#child.once('exit', (code, signal) => {
      for (const { reject } of this.#pending.values())
        reject(new Error(`the node exited with ${signal ?? code}`))
    })
  }

  /** Polls the readiness probe, as an orchestrator would. Throws if the process has exited. */
  async isReady(): Promise<boolean> {
    const exit = this.#child.exitCode ?? this.#child.signalCode
    if (exit !== null) throw new Error(`a node exited with ${exit}`)
    if (this.#monitorUrl === undefined) return false
    const response = await fetch(`${this.#monitorUrl}/readyz`, { headers: { connection: 'close' } })
    await response.arrayBuffer()
    return response.ok
  }

  ask<T>(request: NodeRequest): Promise<T> {
    const number = this.#nextNumber++
    const pending = Promise.withResolvers<unknown>()
    this.#pending.set(number, pending)
    this.#child.send({ number, request }, error => error && pending.reject(error))
    return pending.promise as Promise<T>
  }

  /** Waits for the pending requests, as a load balancer would, and then shuts the node down. Returns its exit code. */
  async stop(timeoutMs: number): Promise<unknown> {
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), timeoutMs)
    await Promise.allSettled([...this.#pending.values()].map(({ promise }) => promise))
    this.#child.kill('SIGTERM')
    const [code, signal] = await this.#exited
    clearTimeout(timer)
    return signal ?? code
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL')
    await this.#exited
  }

  #onResponse({ number, value, error }: Response): void {
    if (number === 0) this.#monitorUrl = value as string
    const pending = this.#pending.get(number)
    this.#pending.delete(number)
    if (error === undefined) pending?.resolve(value)
    else pending?.reject(new Error(error))
  }
}
