/**
 * A fake node for CLI tests. It keeps tasks and runs in maps and uses the real task definition code. Its environment
 * has a fixed clock and captures output.
 */

import type { CliEnvironment } from '../../src/cli/context.ts'
import { runProgram } from '../../src/cli/program.ts'
import type { Address, MeshJoinOptions, RemoteNode, RemoteScheduleResult } from '../../src/cli/remote.ts'
import { type AlertView, alertView, parseAlertOptions } from '../../src/engine/alerts/options.ts'
import { CarillonError } from '../../src/errors.ts'
import { errorBody } from '../../src/http/error-responses.ts'
import type { Retried } from '../../src/http/failures.ts'
import type { Failures } from '../../src/model/task/failures/failure-groups.ts'
import { idOfKey } from '../../src/model/task/ids/derived-ids.ts'
import type { TaskOptions } from '../../src/model/task/options/options.ts'
import { PagedHistory, type RunHistory, type RunsFilter } from '../../src/model/task/options/run-filter.ts'
import { defineTask } from '../../src/model/task/options/validate.ts'
import { DEFAULT_POLICY, type Policy, policyText } from '../../src/model/task/policy/policy.ts'
import { recurrenceOf } from '../../src/model/task/schedule/recurrence.ts'
import type {
  DrainView,
  Explanation,
  RingView,
  RunView,
  StatusView,
  TaskView,
} from '../../src/model/task/views.ts'
import type { AuditPage } from '../../src/model/wire/audit.ts'
import type { ForgottenStore } from '../../src/model/wire/calls/node.ts'
import type { EventFilter, MeshEvent } from '../../src/model/wire/events.ts'

/** 2026-11-27T12:00:00Z, a Friday. */
export const NOW = Date.UTC(2026, 10, 27, 12)

export class FakeNode implements RemoteNode {
  readonly tasksById = new Map<string, TaskView>()
  readonly runsById = new Map<string, RunView[]>()
  readonly logLines: { run: string; at: number; line: string }[] = []
  readonly calls: string[] = []
  readonly events: MeshEvent[] = []
  mesh: StatusView['mesh'] = null
  ringView: RingView = {
    view: '0'.repeat(16),
    ranges: 256,
    replicas: 3,
    nodes: [],
    owners: [],
    unowned: 0,
    range: null,
  }
  /** Responses to successive drain() calls. Calls get no response once the list is empty. */
  drains: DrainView[] = []
  handlers: string[] = ['command', 'email.send', 'report']
  profile: Partial<Policy> = {}
  /** Results of successive endWithin() calls. The last result repeats. */
  results: (RunView | undefined)[] = []
  readonly keys: RemoteNode['keys'] = {
    list: async () => [{ name: 'ci', role: 'worker', createdAt: NOW, endsAt: null }],
    add: async ({ name, role }) => ({ name, role, createdAt: NOW, endsAt: null, key: `crk_${name}` }),
    revoke: async name => name === 'ci',
  }
  #ids = 0

  async schedule(tasks: readonly object[]): Promise<readonly RemoteScheduleResult[]> {
    this.calls.push(`schedule ${tasks.length}`)
    return tasks.map(task => this.#scheduleOne(task as TaskOptions))
  }

  scheduleTasks(tasks: readonly object[]): Promise<readonly RemoteScheduleResult[]> {
    return this.schedule(tasks)
  }

  #scheduleOne(options: TaskOptions): RemoteScheduleResult {
    try {
      const defined = defineTask(options, {
        policy: this.profile,
        policyText: policyText(this.profile),
        mintId: () => `isGenerated-${++this.#ids}`,
        idOfKey,
        now: () => NOW,
      })
      const { id, name, schedule } = defined
      const set = defined.policyText === '' ? {} : (JSON.parse(defined.policyText) as Partial<Policy>)
      const view: TaskView = {
        id,
        name,
        state: 'scheduled',
        schedule,
        policy: { ...DEFAULT_POLICY, ...set },
        payload: defined.payload === undefined ? undefined : JSON.parse(defined.payload),
        createdAt: NOW,
        nextAt: schedule.kind === 'at' ? schedule.at : (recurrenceOf(schedule, id).next(NOW) ?? null),
        lastAt: null,
        occurrences: 0,
        open: [],
      }
      const before = this.tasksById.get(id)
      const isSame = before !== undefined && definition(before) === definition(view)
      if (!isSame) this.tasksById.set(id, view)
      return {
        id,
        name,
        status: before === undefined ? 'created' : isSame ? 'exists' : 'replaced',
        copies: 1,
      }
    } catch (error) {
      if (!(error instanceof CarillonError)) throw error
      return errorBody(error)
    }
  }

  async *watch(filter: EventFilter): AsyncGenerator<MeshEvent> {
    this.calls.push(`watch ${JSON.stringify(filter)}`)
    yield* this.events
  }

  async task(id: string): Promise<TaskView | null> {
    return this.tasksById.get(id) ?? null
  }

  async *tasks(filter: Parameters<RemoteNode['tasks']>[0]): AsyncGenerator<TaskView> {
    for (const task of this.tasksById.values()) {
      if (filter.state !== undefined && task.state !== filter.state) continue
      if (filter.name !== undefined && task.name !== filter.name) continue
      if (filter.key !== undefined && task.id !== idOfKey(task.name, filter.key)) continue
      if (filter.tag !== undefined && !task.policy.tags.includes(filter.tag)) continue
      yield task
    }
  }

  runs(of: string | RunsFilter, options: { limit: number }): Promise<readonly RunView[]> | RunHistory {
    return typeof of === 'string' ? this.#runsOf(of, options) : this.#history(of)
  }

  async #runsOf(id: string, { limit }: { limit: number }): Promise<readonly RunView[]> {
    const runs = this.runsById.get(id)
    if (runs === undefined && !this.tasksById.has(id)) throw notFound(id)
    return (runs ?? []).slice(0, limit)
  }

  #history(filter: RunsFilter): RunHistory {
    const runs = [...this.runsById.values()].flat().filter(({ endedAt, state, name, task }) => {
      if (filter.key !== undefined && task !== idOfKey(name, filter.key)) return false
      if (endedAt === null || endedAt < Number(filter.since ?? 0)) return false
      return (filter.state ?? state) === state && (filter.name ?? name) === name
    })
    return new PagedHistory(
      {
        page: async (_, limit) => ({ runs: runs.slice(0, limit), after: null }),
        counts: async () => [
          {
            hour: 0,
            name: 'mail',
            completed: runs.length,
            failed: 0,
            cancelled: 0,
            missed: 0,
            skipped: 0,
            unknown: 0,
          },
        ],
      },
      filter,
    )
  }

  async explain(id: string, at: number | undefined): Promise<Explanation> {
    const task = this.tasksById.get(id.replace(/@.*/, ''))
    if (task === undefined) throw notFound(id)
    const reasons = [{ code: 'no-worker', text: `no process has a handler "${task.name}"` }]
    const instant = at ?? task.nextAt
    return {
      ...{ task: task.id, name: task.name, at: instant, verdict: 'waiting', reasons, run: null },
      ...{ attempts: [], nextAt: task.nextAt, owner: 'n1' },
      ownerThen: null,
    }
  }

  async audit(): Promise<AuditPage> {
    return { entries: [], after: null, unreachable: [], truncatedAt: null }
  }

  async logs(id: string): Promise<readonly { run: string; at: number; line: string }[]> {
    return this.logLines.filter(({ run }) => run.startsWith(id))
  }

  async cancel(id: string): Promise<boolean> {
    this.calls.push(`cancel ${id}`)
    return this.tasksById.delete(id)
  }

  async pause(id: string): Promise<void> {
    this.#set(id, 'paused')
  }

  async resume(id: string): Promise<boolean> {
    const was = this.tasksById.get(id)?.state
    this.#set(id, 'scheduled')
    return was === 'paused'
  }

  async trigger(id: string): Promise<string> {
    this.#set(id, 'scheduled')
    return `${id}@${NOW}`
  }

  async retry(id: string): Promise<string> {
    if (!this.tasksById.has(id)) throw notFound(id)
    throw new CarillonError('CONFLICT', `run ${id}@${NOW} is completed: only a failed run can be retried`)
  }

  async failures(): Promise<Failures> {
    const error = { name: 'Error', message: 'no luck' }
    const failure = { id: 'f00', name: 'report', error, count: 3, firstAt: NOW, lastAt: NOW, tasks: ['a'] }
    return { failures: [failure], isWhole: true }
  }

  async *retryFailures(): AsyncGenerator<Retried> {
    yield { retried: 3, refused: [], after: null }
  }

  async send(id: string, name: string, value: unknown): Promise<string> {
    if (!this.tasksById.has(id)) throw notFound(id)
    this.calls.push(`send ${id} ${name} ${JSON.stringify(value)}`)
    return `${id}@${NOW}`
  }

  async endWithin(): Promise<RunView | null> {
    return (this.results.length > 1 ? this.results.shift() : this.results[0]) ?? null
  }

  hanging: NonNullable<StatusView['hanging']> = []

  async status(): Promise<StatusView> {
    return { ...STATUS, handlers: this.handlers, mesh: this.mesh, hanging: this.hanging }
  }

  async token({ ttl }: { readonly ttl: string | undefined }): Promise<string> {
    return `crl1.${ttl ?? '10m'}`
  }

  async forget(who: string): Promise<readonly ForgottenStore[]> {
    if (who === 'live') throw new CarillonError('CONFLICT', `${who} is live`)
    return [{ store: 'b'.repeat(32), node: `12D3-${who}` }]
  }

  async recover(): Promise<readonly string[]> {
    return ['12D3-lost']
  }

  async drain(): Promise<DrainView> {
    const next = this.drains.shift()
    if (next === undefined) throw new CarillonError('UNREACHABLE', 'nobody answers')
    return next
  }

  async ring(id: string | undefined): Promise<RingView> {
    this.calls.push(`ring ${id}`)
    return { ...this.ringView, range: id === undefined ? null : this.ringView.range }
  }

  readonly alertsByName = new Map<string, AlertView>()
  readonly alerts: RemoteNode['alerts'] = {
    list: async () => [...this.alertsByName.values()],
    set: async (name, alert) => {
      const view = alertView(name, parseAlertOptions(alert))
      this.alertsByName.set(name, view)
      return view
    },
    remove: async name => this.alertsByName.delete(name),
    test: async name => {
      if (!this.alertsByName.has(name)) throw notFound(name)
    },
  }

  #set(id: string, state: TaskView['state']): void {
    const task = this.tasksById.get(id)
    if (task === undefined) throw notFound(id)
    this.tasksById.set(id, { ...task, state })
  }
}

export function run(fields: Partial<RunView>): RunView {
  return {
    id: `t@${NOW}`,
    task: 't',
    name: 'report',
    state: 'completed',
    scheduledAt: NOW,
    manual: false,
    attempt: 1,
    startedAt: NOW + 3,
    endedAt: NOW + 1503,
    retryAt: null,
    ...fields,
  }
}

export interface Ran {
  readonly code: number
  readonly out: string
  readonly err: string
  /** The address that the client was given. */
  readonly addresses: readonly Address[]
  /** The meshes that it joined. */
  readonly entries: readonly MeshJoinOptions[]
}

export interface WorldOptions {
  readonly node?: FakeNode
  readonly env?: Record<string, string>
  readonly columns?: number
  readonly tty?: boolean
  readonly stdin?: string
  readonly zone?: string
  readonly nodes?: Partial<CliEnvironment['nodes']>
  readonly sleep?: (ms: number) => Promise<void>
  readonly now?: () => number
}

export function worldOf(options: WorldOptions = {}): {
  world: CliEnvironment
  ran: { out: string; err: string; addresses: Address[]; entries: MeshJoinOptions[] }
} {
  const ran = { out: '', err: '', addresses: [] as Address[], entries: [] as MeshJoinOptions[] }
  const tty = options.tty ?? options.columns !== undefined
  const output = (key: 'out' | 'err') => ({
    isTTY: tty,
    columns: options.columns ?? 80,
    write: (text: string) => {
      ran[key] += text
      return true
    },
  })
  const world: CliEnvironment = {
    stdout: output('out'),
    stderr: output('err'),
    stdin: (async function* () {
      yield options.stdin ?? ''
    })(),
    env: options.env ?? { CARILLON_URL: 'http://127.0.0.1:1', NO_COLOR: '1' },
    now: options.now ?? (() => NOW),
    zone: options.zone ?? 'UTC',
    sleep: options.sleep ?? (async () => undefined),
    nodes: {
      connect: async address => {
        ran.addresses.push(address)
        return options.node ?? new FakeNode()
      },
      join: async entry => {
        ran.entries.push(entry)
        return options.node ?? new FakeNode()
      },
      findApi: async () => undefined,
      isAlive: () => true,
      ...options.nodes,
    },
  }
  return { world, ran }
}

/** Runs a command line in this process. */
export async function carillon(argv: readonly string[], options: WorldOptions = {}): Promise<Ran> {
  const { world, ran } = worldOf(options)
  const code = await runProgram(argv, world)
  return { code, ...ran }
}

function definition(task: TaskView): string {
  return JSON.stringify([task.name, task.schedule, task.policy, task.payload])
}

function notFound(id: string): CarillonError {
  return new CarillonError('NOT_FOUND', `no task "${id}": it never was, or it ended and is no longer kept`)
}

const STATUS: Omit<StatusView, 'handlers'> = {
  store: 's-1',
  boot: 1,
  startedAt: NOW - 3_600_000,
  now: NOW,
  durable: true,
  durability: 'sync',
  takesWork: true,
  ready: true,
  tasks: { inMemory: 3, armed: 2, dead: 1 },
  runs: { queued: 0, running: 1 },
  counters: { created: 9, completed: 5, failed: 1, retried: 2, missed: 0, commits: 20 },
  latenessMs: { p50: 1, p99: 4, max: 9 },
  wakeUps: 10,
  withoutWorker: [{ name: 'gone', waiting: 2 }],
  journalBytes: 100,
  freeBytes: 5_000_000_000,
  mesh: null,
}
