/**
 * Tells a scheduler's engine which other instances are late or dead. A mailbox has no connection that a crash would
 * close, and silence alone decides only after many seconds (peers.ts).
 *
 * A late instance gets no new runs, but keeps its attempts. Only evidence that its process has ended takes them away early.
 */

import type { Clock } from '../../ports/clock.ts'
import type { Engine } from '../engine.ts'
import { HEARTBEAT_MS, type InstancePeers } from './peers.ts'
import type { ProcessProbe } from './ports.ts'

const LATE_MS = HEARTBEAT_MS + 1000
/** An instance with attempts is probed after this much silence. A probe can cost a statement. */
const PROBE_AFTER_MS = 300

interface WorkerWatchPorts {
  readonly clock: Pick<Clock, 'monotonic'>
  readonly probe: ProcessProbe
}

export class WorkerWatch {
  readonly #ports: WorkerWatchPorts
  readonly #peers: InstancePeers
  #isProbing = false

  constructor(ports: WorkerWatchPorts, peers: InstancePeers) {
    this.#ports = ports
    this.#peers = peers
  }

  /** Call this after each survey. */
  check(engine: Engine, isSteady: boolean): void {
    const now = this.#ports.clock.monotonic()
    const { workers, reconciler } = engine.execution.dispatcher
    const suspects = new Set(reconciler.expectedProcesses)
    for (const { contact, attemptCount, registrations, isOpen } of workers) {
      const processIdentity = registrations[0]?.processIdentity
      if (contact === undefined || processIdentity === undefined || !isOpen) continue
      const silentMs = now - contact.heardAt
      if (silentMs >= LATE_MS && contact.state === 'responsive') contact.state = 'late'
      if (silentMs >= (attemptCount > 0 ? PROBE_AFTER_MS : LATE_MS)) suspects.add(processIdentity)
    }
    if (suspects.size === 0 || this.#isProbing) return
    this.#isProbing = true
    void this.#ports.probe.findEnded([...suspects], isSteady).then(ended => {
      this.#isProbing = false
      if (ended.length > 0) engine.clock.defer(() => this.#dismiss(engine, ended, now))
    })
  }

  #dismiss({ execution, turns }: Engine, ended: readonly string[], probedAt: number): void {
    const { workers, reconciler } = execution.dispatcher
    for (const { contact, registrations } of [...workers])
      if (
        contact !== undefined &&
        contact.heardAt < probedAt &&
        ended.includes(registrations[0]?.processIdentity ?? '')
      )
        this.#peers.declareDead(contact)
    reconciler.stopExpecting(ended)
    execution.takeover.restartLost()
    turns.requestTurnEnd()
  }
}
