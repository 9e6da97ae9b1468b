/** Logs each operational problem once, by default to stderr. Problems whose event has a listener are not logged. */

import { nodeNamer, printable } from '../../lib/text.ts'
import { discardedText } from '../../model/task/failures/discarded.ts'
import { MissingReplicaMonitor } from '../../model/task/monitoring/missing-replicas.ts'
import { heldAdvice } from '../../model/task/steps/held.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { EngineEvent } from '../../model/wire/engine-event.ts'

/** Receives one log line, without a trailing newline. */
export type Log = (line: string) => void

interface WarningsParts {
  readonly log: Log
  hasListener(type: EngineEvent['type']): boolean
  status(): Promise<StatusView>
  /** Whether the node has closed or failed. */
  hasEnded(): boolean
  /** Returns why the mesh has not become ready yet, or undefined if it has or the node is standalone. */
  waitsFor(): string | undefined
  /** A timer that does not keep the process alive. */
  later(act: () => void, ms: number): void
}

/**
 * These warnings are delayed, because a handler may be registered just after startup and a node may only be restarting.
 */
export const MISSING_HANDLER_DELAY_MS = 3000
export const MISSING_REPLICAS_DELAY_MS = 30_000
/**
 * The delay before warning that the mesh is not ready. Nodes that start together need several seconds to form a mesh.
 */
export const NOT_READY_DELAY_MS = 10_000
const LOGGED_TEXT_LENGTH_MAX = 300

const truncateForLog = (text: string): string => printable(text.slice(0, LOGGED_TEXT_LENGTH_MAX))

export class Warnings {
  readonly #parts: WarningsParts
  /** The handlers for which an engine has reported waiting runs and no worker. */
  readonly #missingHandlers = new Set<string>()
  readonly #loggedRejections = new Set<string>()
  readonly #handlerWarnings = new Set<string>()
  #isReplicaCheckScheduled = false
  #isUnderReplicated = false
  readonly #replicaMonitor = new MissingReplicaMonitor()

  constructor(parts: WarningsParts) {
    this.#parts = parts
  }

  event(event: EngineEvent): void {
    const { hasListener, log } = this.#parts
    if (event.type === 'no-worker') this.#onNoWorker(event.name, event.waiting)
    else if (hasListener(event.type)) return
    else if (event.type === 'failing' && !hasListener('run')) log(failureText(event))
    else if (event.type === 'held')
      log(
        `Run ${truncateForLog(event.run)} of ${truncateForLog(event.name)} is blocked ${printable(event.text)}. To continue, ${heldAdvice(truncateForLog(event.run))}.`,
      )
    else if (event.type === 'dead-letters-discarded') log(`${discardedText(event)}.`)
    else if (event.type === 'member' && event.instance === undefined) this.#scheduleReplicaCheck()
    else if (event.type === 'store-full')
      log(
        event.full
          ? `This node is temporarily rejecting new tasks: ${event.why ?? 'the disk is full, or too many files are open'}`
          : 'This node is accepting new tasks again.',
      )
    else if (event.type === 'refused') this.#logRejection(event.code, event.line)
    else if (event.type === 'stopped' && event.error !== null)
      log(
        `The scheduler engine stopped, so this node runs no more tasks: ${truncateForLog(event.error.message)}`,
      )
  }

  /** Call once at startup. Without this warning, calls would wait silently if too few nodes were started. */
  warnIfNotReady(): void {
    this.#parts.later(() => {
      const missing = this.#parts.waitsFor()
      if (missing !== undefined)
        this.#parts.log(`The mesh is not ready yet, so calls are waiting: ${truncateForLog(missing)}`)
    }, NOT_READY_DELAY_MS)
  }

  /** Warns about `limits` entries without a handler. A misspelled name would otherwise go unnoticed. */
  warnOfUnusedLimits(missing: () => readonly string[]): void {
    this.#parts.later(() => {
      for (const name of missing())
        this.#parts.log(
          `\`limits\` has an entry for handler "${printable(name)}", which is not registered in this process. Check the name. If the entry is a shared limit, add name: '${printable(name)}' to it.`,
        )
    }, MISSING_HANDLER_DELAY_MS)
  }

  /** Logs each distinct warning once. */
  logHandlerWarning(line: string): void {
    if (this.#handlerWarnings.has(line) || this.#handlerWarnings.size > 100) return
    this.#handlerWarnings.add(line)
    this.#parts.log(printable(line))
  }

  #onNoWorker(name: string, waiting: number): void {
    if (waiting === 0) return void this.#missingHandlers.delete(name)
    if (this.#missingHandlers.has(name)) return
    this.#missingHandlers.add(name)
    this.#parts.later(() => void this.#warnOfMissingHandler(name), MISSING_HANDLER_DELAY_MS)
  }

  /** The event may be outdated, because the engine that would have withdrawn it may have been replaced since. */
  async #warnOfMissingHandler(name: string): Promise<void> {
    const { hasListener, hasEnded, status, later, log } = this.#parts
    const isReported = (): boolean => this.#missingHandlers.has(name) && !hasListener('no-worker')
    const current = isReported() ? await status().catch(() => undefined) : undefined
    if (!isReported() || hasEnded()) return
    // The scheduler may be unreachable, or the workers may not have reached a new scheduler yet.
    if (current === undefined || current.isReconnecting === true)
      return later(() => void this.#warnOfMissingHandler(name), MISSING_HANDLER_DELAY_MS)
    const waiting = current.withoutWorker.find(queue => queue.name === name)?.waiting
    if (waiting === undefined) return void this.#missingHandlers.delete(name)
    const runs = waiting === 1 ? '1 run is waiting' : `${waiting} runs are waiting`
    log(
      `No process has registered handler "${printable(name)}", and ${runs} for it. Register the handler, or check the task's name.`,
    )
  }

  #logRejection(code: string, line: string): void {
    const text = `${code}: ${truncateForLog(line)}`
    if (this.#loggedRejections.has(text) || this.#loggedRejections.size > 100) return
    this.#loggedRejections.add(text)
    this.#parts.log(text)
  }

  #scheduleReplicaCheck(): void {
    if (this.#isReplicaCheckScheduled) return
    this.#isReplicaCheckScheduled = true
    this.#parts.later(() => {
      this.#isReplicaCheckScheduled = false
      this.#parts.status().then(
        status => this.#checkReplicas(status),
        () => undefined,
      )
    }, MISSING_REPLICAS_DELAY_MS)
  }

  #checkReplicas({ mesh, now }: StatusView): void {
    const { hasListener, log } = this.#parts
    if (mesh === null || hasListener('member')) return
    const missing = this.#replicaMonitor.check(mesh, now)
    if (missing === undefined) {
      if (this.#isUnderReplicated)
        log(
          mesh.isKeptOnce === true
            ? 'All tasks have a scheduler again.'
            : 'All tasks are fully replicated again.',
        )
      this.#isUnderReplicated = false
      return
    }
    if (this.#isUnderReplicated) return
    if (missing.forMs < MISSING_REPLICAS_DELAY_MS) return this.#scheduleReplicaCheck()
    this.#isUnderReplicated = true
    const away = missing.away.map(
      ({ node, addresses }) =>
        `${nodeNamer(mesh.stores)(node)}${addresses.length === 0 || mesh.isKeptOnce === true ? '' : ` at ${addresses[0]}`}`,
    )
    log(`${missing.text}.${away.length === 0 ? '' : ` Unreachable nodes: ${away.slice(0, 5).join(', ')}.`}`)
  }
}

function failureText({ run, count }: Extract<EngineEvent, { type: 'failing' }>): string {
  const tries = run.attempt === 1 ? '1 attempt' : `${run.attempt} attempts`
  const why = run.error === undefined ? '' : `: ${truncateForLog(`${run.error.name}: ${run.error.message}`)}`
  const more = count === 1 ? '' : ` (${count - 1} more of this handler's runs failed since the last warning)`
  return `Run ${run.id} of "${printable(run.name)}" failed permanently after ${tries}${why}${more}`
}
