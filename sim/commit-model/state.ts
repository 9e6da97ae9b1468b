/**
 * The state of the commit model: three replicas of one range, one strict task, and Raft as an atomic register.
 *
 * No value names a node. An actor is named after the epoch in which it was first used. States that differ only in the order of their nodes
 * are therefore equivalent, and get the same key (symmetry reduction).
 */

export const PHASES = ['absent', 'queued', 'running', 'completed', 'cancelled', 'dropped'] as const

/** The task's record. In the phase `dropped` the record is gone, and only the request log remembers the creation. */
export interface Task {
  readonly phase: (typeof PHASES)[number]
  /** The fencing token of the latest attempt, or 0 before the first. */
  readonly fence: number
}

interface ReplicatedEntry {
  readonly id: number
  readonly name: string
  /** The entries that this entry depends on. A replica applies them first. */
  readonly causes: Log
}

/**
 * A proposal to change the record to `task`. It is identified by its writer (`actor`) and that writer's sequence number
 * `n`.
 */
export interface Intent extends ReplicatedEntry {
  readonly kind: 'intent'
  readonly epoch: number
  readonly actor: number
  readonly n: number
  readonly task: Task
}

/** A log entry that resolves a proposal: `change` publishes it, and `removal` discards it. */
interface IntentDecision extends ReplicatedEntry {
  readonly kind: 'change' | 'removal'
  readonly intent: Intent
}

/** A log entry with the outcome of an attempt whose node lost ownership while the attempt ran. */
interface OutcomeReport extends ReplicatedEntry {
  readonly kind: 'report'
  readonly fence: number
}

export type Entry = Intent | IntentDecision | OutcomeReport

/** A set of entries, sorted by id. */
export type Log = readonly Entry[]

export interface OwnerState {
  readonly draft: Task
  /** Unpublished proposals, oldest first. */
  readonly pending: readonly Intent[]
  /**
   * The fencing token of the attempt that the node has claimed in this period of ownership, or 0. Its other attempts
   * date from earlier periods.
   */
  readonly claimed: number
}

export interface Disk {
  readonly log: Log
  readonly task: Task
  /** One follow-up for each completion, identified by the attempt's fence. */
  readonly outbox: readonly number[]
}

export interface Node {
  readonly disk: Disk
  /** The epoch in which the node believes that it owns the range, or 0 if it is only a replica. */
  readonly epoch: number
  /** The committed proposals that a new owner must apply before it may act. Raft returns them with the epoch. */
  readonly needs: readonly Intent[]
  readonly tenure: OwnerState | undefined
  /** The latest proposal of this process. */
  readonly last: Intent | undefined
  /** The fences of started attempts whose outcome is neither published nor reported. */
  readonly attempts: readonly number[]
}

export interface State {
  readonly nodes: readonly Node[]
  /** The latest ownership epoch that Raft has granted. */
  readonly epoch: number
  /** The proposals that Raft has committed, in order. */
  readonly committed: readonly Intent[]
  /** Commit requests. Each may reach Raft at any later time, or never. */
  readonly submitted: readonly Intent[]
  /** Every entry that was written. Each may still arrive after its writer has lost its disk. */
  readonly sent: Log
  /** The fencing token of every handler invocation so far. */
  readonly starts: readonly number[]
  /** How many more disks may be lost. */
  readonly disksToLose: number
}

export const EMPTY_NODE: Node = {
  disk: { log: [], task: { phase: 'absent', fence: 0 }, outbox: [] },
  epoch: 0,
  needs: [],
  tenure: undefined,
  last: undefined,
  attempts: [],
}

export const INITIAL_STATE: Omit<State, 'disksToLose'> = {
  nodes: [EMPTY_NODE, EMPTY_NODE, EMPTY_NODE],
  epoch: 0,
  committed: [],
  submitted: [],
  sent: [],
  starts: [],
}

export function withEntry<T extends Entry>(set: readonly T[], entry: T): readonly T[] {
  if (set.includes(entry)) return set
  return set.toSpliced(set.findLastIndex(({ id }) => id < entry.id) + 1, 0, entry)
}

export function hasDecision(log: Log, kind: IntentDecision['kind'], intent: Intent): boolean {
  return log.some(entry => entry.kind === kind && entry.intent === intent)
}

/** Creates entries. Equal entries are the same object, whichever node writes them. */
export class EntryFactory {
  readonly #internedEntries = new Map<string, Entry>()

  intent(epoch: number, actor: number, n: number, task: Task, causes: Log): Intent {
    const name = `intent ${actor}.${n} (${task.phase}, fence ${task.fence}, epoch ${epoch})`
    return this.#intern({ kind: 'intent', id: this.#nextId, name, causes, epoch, actor, n, task })
  }

  change(intent: Intent, dot: string, causes: Log): Entry {
    return this.#intern({ kind: 'change', id: this.#nextId, name: `change ${dot}`, causes, intent })
  }

  removal(intent: Intent, causes: Log): Entry {
    const name = `the removal of ${intent.name}`
    return this.#intern({ kind: 'removal', id: this.#nextId, name, causes, intent })
  }

  report(fence: number): Entry {
    const name = `the report of fence ${fence}`
    return this.#intern({ kind: 'report', id: this.#nextId, name, causes: [], fence })
  }

  get #nextId(): number {
    if (this.#internedEntries.size === 0xffff)
      throw new Error('The bounds are too large: entry ids must fit in 16 bits.')
    return this.#internedEntries.size + 1
  }

  #intern<T extends Entry>(entry: T): T {
    const key = `${entry.name}:${entry.causes.map(({ id }) => id)}`
    if (!this.#internedEntries.has(key)) this.#internedEntries.set(key, entry)
    return this.#internedEntries.get(key) as T
  }
}

export function stateKey(state: State): string {
  const { nodes, epoch, disksToLose, starts, committed, submitted, sent } = state
  const codes = [epoch, disksToLose, starts.length, ...starts]
  for (const list of [committed, submitted, sent]) pushIds(codes, list)
  const keys = nodes.map(nodeKey).sort()
  keys.push(String.fromCharCode(...codes))
  return keys.join('')
}

function nodeKey({ disk, epoch, needs, tenure, last, attempts }: Node): string {
  const { log, task, outbox } = disk
  const codes = [epoch, last?.id ?? 0, taskCode(task), tenure === undefined ? 0 : taskCode(tenure.draft)]
  codes.push(tenure?.claimed ?? 0, outbox.length, attempts.length)
  for (const fence of outbox) codes.push(fence)
  for (const fence of attempts) codes.push(fence)
  pushIds(codes, log)
  pushIds(codes, tenure?.pending ?? needs)
  return String.fromCharCode(...codes)
}

function taskCode({ phase, fence }: Task): number {
  return 1 + PHASES.indexOf(phase) + PHASES.length * fence
}

function pushIds(codes: number[], entries: readonly Entry[]): void {
  codes.push(entries.length)
  for (const { id } of entries) codes.push(id)
}
