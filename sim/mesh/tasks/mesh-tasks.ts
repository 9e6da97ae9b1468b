/**
 * Creates and controls all workloads, clients and workers of a mesh simulation. It connects a node's worker when the
 * node starts, and disconnects it when the node exits.
 */

import type { SeededRandom } from '../../seeded-random.ts'
import type { Trace } from '../../trace.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import { auditApplication } from '../audit/audit-handlers.ts'
import { AuditHistory } from '../audit/audit-history.ts'
import { AuditWorkload } from '../audit/audit-workload.ts'
import { decisionHandlers } from '../decisions/decision-handlers.ts'
import { DecisionHistory } from '../decisions/decision-history.ts'
import { DecisionWorkload } from '../decisions/decision-workload.ts'
import { flowApplication } from '../flow/flow-handlers.ts'
import { FlowHistory } from '../flow/flow-history.ts'
import { FlowWorkload } from '../flow/flow-workload.ts'
import type { MeshHistory } from '../history.ts'
import { SagaWorkload } from '../steps/saga-workload.ts'
import { sagaHandlers } from '../steps/sagas.ts'
import { stepHandlers } from '../steps/step-handlers.ts'
import { lastProgressAt, StepHistory } from '../steps/step-history.ts'
import { StepWorkload } from '../steps/step-workload.ts'
import { TimingHistory, timingApplication } from '../timing/timing-history.ts'
import { TimingWorkload } from '../timing/timing-workload.ts'
import { ApplicationWorker } from './application-worker.ts'
import type { TaskNode } from './engine-link.ts'
import { MeshClient } from './mesh-client.ts'
import { MeshWorker } from './mesh-worker.ts'
import { type PlannedCall, PlannedCalls, toPlannedCalls } from './planned-calls.ts'
import type { TaskHistory } from './task-history.ts'
import { type TaskPlan, TaskWorkload } from './task-workload.ts'

interface MeshWorkloadsPorts {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly trace: Trace
  readonly history: MeshHistory
  readonly tasks: TaskHistory
  readonly nodes: readonly TaskNode[]
  /** The number of tenants among which the users' tasks are divided. */
  readonly tenants?: number | undefined
}

/** Number of clients that create workflows. */
const WORKFLOW_CLIENT_COUNT = 3
const FLOW_CONTROL_CLIENT_COUNT = 2
/** Minimum mean gap between flow-control tasks, whose limits allow only two or three runs per second. */
const FLOW_GAP_MS_MIN = 800
/** Workflows are created this many times less often than ordinary calls, because each makes several calls. */
const WORKFLOW_GAP_FACTOR = 12
/** Minimum mean gap between audited tasks when another workload also runs. */
const AUDIT_GAP_MS_MIN = 1000

export class MeshWorkloads {
  readonly #workload: { start(): void; stop(): void; cancelAll?(): void }
  /** All clients, including those of the workflow and flow-control workloads. */
  readonly #clients: readonly MeshClient[]
  readonly #stepWorkload: StepWorkload | undefined
  readonly #sagaWorkload: SagaWorkload | undefined
  readonly #flowControlWorkload: FlowWorkload | undefined
  readonly #timingWorkload: TimingWorkload | undefined
  readonly #auditWorkload: AuditWorkload | undefined
  readonly #decisionWorkload: DecisionWorkload | undefined
  readonly #workers: readonly MeshWorker[]
  readonly #taskHistory: TaskHistory
  readonly #now: () => number

  constructor(plan: TaskPlan, { clock, random, trace, history, tasks, nodes, tenants }: MeshWorkloadsPorts) {
    this.#taskHistory = tasks
    this.#now = () => clock.monotonic()
    const clientOf = (number: number, tenants?: number): MeshClient => {
      const ports = { clock, random: random.fork(`client ${number}`), trace, history, nodes, tenants }
      return new MeshClient(number, ports, plan.repeatShare)
    }
    const users = Array.from({ length: plan.clients }, (_, number) => clientOf(number, tenants))
    const clients = [...users]
    const hasStrict = plan.hasStrict === true
    const steps = plan.hasSteps === true ? new StepHistory(() => clock.monotonic()) : undefined
    if (steps !== undefined) {
      tasks.steps = steps
      const stepClients = Array.from({ length: WORKFLOW_CLIENT_COUNT }, (_, i) => clientOf(plan.clients + i))
      const ports = { clock, random: random.fork('steps'), history: steps, hasStrict }
      if (plan.sagas === undefined)
        this.#stepWorkload = new StepWorkload(ports, stepClients, WORKFLOW_GAP_FACTOR * plan.gapMs)
      if (plan.hasSagas === true)
        this.#sagaWorkload = new SagaWorkload(
          { ...ports, random: random.fork('sagas') },
          stepClients,
          WORKFLOW_GAP_FACTOR * plan.gapMs,
          plan.sagas,
        )
      clients.push(...stepClients)
    }
    const flow = plan.hasFlow === true ? new FlowHistory(() => clock.monotonic()) : undefined
    if (flow !== undefined) {
      tasks.flow = flow
      const first = clients.length
      const flowClients = Array.from({ length: FLOW_CONTROL_CLIENT_COUNT }, (_, i) => clientOf(first + i))
      const ports = { clock, random: random.fork('flow'), history: flow }
      this.#flowControlWorkload = new FlowWorkload(ports, flowClients, Math.max(FLOW_GAP_MS_MIN, plan.gapMs))
      clients.push(...flowClients)
    }
    const timing = plan.hasTiming === true ? new TimingHistory() : undefined
    tasks.timing = timing
    this.#timingWorkload =
      timing &&
      new TimingWorkload({
        clock,
        random: random.fork('timing'),
        trace,
        history,
        seen: timing,
        nodes,
        hasPeriods: plan.hasPeriods === true,
      })
    const audit = plan.hasAudit === true ? new AuditHistory(this.#now) : undefined
    tasks.audit = audit
    this.#auditWorkload =
      audit &&
      new AuditWorkload(
        { clock, random: random.fork('audit'), trace, history: audit, nodes },
        {
          gapMs: plan.calls?.length === 0 ? plan.gapMs : Math.max(AUDIT_GAP_MS_MIN, 2 * plan.gapMs),
          hasStrict,
        },
      )
    const decisions = plan.hasDecisions === true ? new DecisionHistory() : undefined
    tasks.decisions = decisions
    this.#decisionWorkload =
      decisions &&
      steps &&
      new DecisionWorkload({
        clock,
        random: random.fork('decisions'),
        trace,
        history: decisions,
        steps,
        nodes,
      })
    this.#clients = clients
    this.#workers = nodes.map(node => {
      const own = random.fork(`worker ${node.number}`)
      const isEmbedded = own.float() < plan.embeddedShare
      const { number } = node
      const stepped = steps && {
        name: 'steps',
        handlers: (sleep: (ms: number) => Promise<void>) => {
          const ports = { node: number, history: steps, sleep }
          return {
            ...stepHandlers(ports),
            ...(plan.hasSagas === true ? sagaHandlers(ports) : {}),
            ...(decisions && decisionHandlers(ports, decisions, this.#now)),
          }
        },
      }
      const applications = [
        stepped,
        audit && auditApplication(number, audit),
        flow && flowApplication(number, flow),
        timing && timingApplication(number, timing, this.#now),
      ]
        .filter(each => each !== undefined)
        .map(each => new ApplicationWorker(node, random.fork(`${each.name} ${number}`), each))
      return new MeshWorker(node, { clock, random: own, trace, history, tasks }, isEmbedded, applications)
    })
    const ports = { clock, random: random.fork('workload'), tasks }
    this.#workload =
      plan.calls === undefined
        ? new TaskWorkload(ports, users, plan)
        : new PlannedCalls(ports, users, plan.calls)
  }

  /** The calls made so far, in a form that a scenario can replay. */
  get calls(): PlannedCall[] {
    return toPlannedCalls(
      this.#taskHistory,
      this.#clients.map(({ caller }) => caller),
    )
  }

  /** Number of calls without a final response. */
  get openCount(): number {
    return this.#clients.reduce((sum, client) => sum + client.openCount, this.#timingWorkload?.openCount ?? 0)
  }

  /** Whether any workflow or audited task is unfinished. */
  get isPending(): boolean {
    return [this.#stepWorkload, this.#sagaWorkload, this.#auditWorkload, this.#decisionWorkload].some(
      workload => workload?.isPending,
    )
  }

  /** When a run with steps or an audited task last made progress. */
  get progressAt(): number {
    const { steps, audit, decisions } = this.#taskHistory
    const audited = [...(audit?.tasks.values() ?? []), ...(decisions?.tasks ?? [])].map(
      ({ progressAt }) => progressAt,
    )
    return Math.max(lastProgressAt(steps?.entries ?? []), ...audited)
  }

  start(): void {
    this.#taskHistory.beganAt = Math.min(this.#taskHistory.beganAt, this.#now())
    this.#workload.start()
    this.#stepWorkload?.start()
    this.#sagaWorkload?.start()
    this.#flowControlWorkload?.start()
    this.#timingWorkload?.start()
    this.#auditWorkload?.start()
    this.#decisionWorkload?.start()
  }

  /** Stops making new calls. Pending calls are still retried. */
  stopNewCalls(): void {
    this.#workload.stop()
    this.#stepWorkload?.stop()
    this.#sagaWorkload?.stop()
    this.#flowControlWorkload?.stop()
    this.#timingWorkload?.stop()
    this.#auditWorkload?.stop()
    this.#decisionWorkload?.stop()
  }

  /** Cancels all future tasks, and closes abandoned connections. */
  cancelAll(): void {
    for (const client of this.#clients) client.closeAbandonedLinks()
    this.#workload.cancelAll?.()
  }

  /** Ends all calls of users. Resolves after the final reads of the audited tasks. */
  async end(): Promise<void> {
    this.#stepWorkload?.end()
    this.#sagaWorkload?.end()
    this.#timingWorkload?.end()
    for (const client of this.#clients) client.isOver = true
    await this.#auditWorkload?.end()
    await this.#decisionWorkload?.end()
  }

  nodeReady(number: number): void {
    this.#workers[number]?.connect()
  }

  nodeEnded(number: number, powerCut: boolean): void {
    this.#workers[number]?.nodeEnded(powerCut)
  }

  nodePaused(number: number, paused: boolean): void {
    this.#workers[number]?.pause(paused)
  }

  nodeLagged(number: number, ms: number): void {
    this.#workers[number]?.lag(ms)
  }

  loseWorker(number: number, dies: boolean): () => void {
    return this.#workers[number]?.lose(dies) ?? (() => {})
  }
}
