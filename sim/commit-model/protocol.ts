/**
 * A model of the commit protocol for strict tasks (docs/internals/raft.md). It shares no code with the engine.
 *
 * Any node may acquire the next epoch at any time, and the former holder is not notified. No step is ever forced, so the model includes
 * every partition, delay and lost response. Entries name fewer causes than in the engine, which allows more delivery orders.
 *
 * Not modelled: Raft's internals, unsynced writes, range copies, steps, several transitions in one proposal, and older versions.
 */

import type { Model, Step } from './explore.ts'
import { applyEntry, isCaughtUp, nextIntentToPublish, openIntents, withFollowUp } from './replica.ts'
import {
  EMPTY_NODE,
  type Entry,
  EntryFactory,
  hasDecision,
  INITIAL_STATE,
  type Intent,
  type Log,
  type Node,
  type OwnerState,
  type State,
  stateKey,
  type Task,
  withEntry,
} from './state.ts'

/** The protocol's safety rules. Each can be switched off, to show that the model then finds a violation. */
export const RULES = [
  'commit-before-apply',
  'replicas-before-mark',
  'fresh-actor',
  'no-voiding-on-timeout',
  'original-dots',
  'catch-up',
  'drop-only-earlier-epochs',
  'fence-check',
  'epoch-check',
  'follow-up-in-proposal',
] as const

export type Rule = (typeof RULES)[number]

/** Limits that keep the state space finite. Crashes, resignations and deliveries need no limit of their own. */
export interface ExplorationBounds {
  /** How many times a node may acquire ownership of the range. The owner in the last epoch never resigns. */
  readonly epochs: number
  /**
   * Maximum number of proposals by all nodes, committed or not. A task's full life cycle takes four: creation, claim,
   * completion and deletion.
   */
  readonly proposals: number
  readonly lostDisks: number
}

interface Options extends ExplorationBounds {
  readonly without?: Rule | undefined
  /**
   * Whether to explore every delivery order. By default, deliveries to a non-owner are postponed until it acknowledges
   * a proposal or becomes the owner, because its other steps do not read its log (partial-order reduction).
   */
  readonly allDeliveries?: boolean
}

/** A step of one node: its description, the node afterwards, and its effect on the rest of the state. */
type NodeMove = readonly [action: string, node: Node, effect?: Partial<State>]

const NODE_NAMES = 'ABC'

export class CommitModel implements Model<State> {
  readonly initial: State
  readonly key = stateKey
  readonly #options: Options
  readonly #entryFactory = new EntryFactory()

  constructor(options: Options) {
    this.#options = options
    this.initial = { ...INITIAL_STATE, disksToLose: options.lostDisks }
  }

  steps(state: State): Step<State>[] {
    const steps = [...this.#raftCommitSteps(state)]
    for (const [i, before] of state.nodes.entries()) {
      for (const [action, node, effect] of this.#nodeMoves(state, before)) {
        const nodes = (effect?.nodes ?? state.nodes).with(i, node)
        const sent = node.disk === before.disk ? state.sent : node.disk.log.reduce<Log>(withEntry, state.sent)
        steps.push([`${NODE_NAMES[i]} ${action}`, { ...state, ...effect, nodes, sent }])
      }
    }
    return steps
  }

  #isRuleEnabled(rule: Rule): boolean {
    return this.#options.without !== rule
  }

  /**
   * Yields the steps in which Raft commits a submitted proposal. A commit also includes the earlier proposals of the
   * same epoch.
   */
  *#raftCommitSteps(state: State): Iterable<Step<State>> {
    const open = state.submitted.filter(intent => !state.committed.includes(intent))
    for (const { epoch, n, name } of open) {
      if (epoch !== state.epoch && this.#isRuleEnabled('epoch-check')) continue
      const covered = open.filter(each => each.epoch === epoch && each.n <= n).sort((a, b) => a.n - b.n)
      yield [`Raft commits ${name}`, { ...state, committed: [...state.committed, ...covered] }]
    }
  }

  *#nodeMoves(state: State, node: Node): Iterable<NodeMove> {
    const { disk, tenure, attempts } = node
    if (tenure !== undefined) yield* this.#ownerMoves(state, node, tenure)
    else if (node.epoch > 0) yield* this.#takeoverMoves(state, node)
    else if (state.epoch < this.#options.epochs) {
      const epoch = state.epoch + 1
      yield [`acquires epoch ${epoch}`, { ...node, epoch, needs: state.committed }, { epoch }]
    }
    if (node.epoch > 0 || this.#options.allDeliveries === true)
      for (const entry of state.sent)
        if (!disk.log.includes(entry) && entry.causes.every(cause => disk.log.includes(cause)))
          yield [`receives ${entry.name}`, this.#removeStaleIntents(state, withEntryApplied(node, entry))]
    for (const fence of attempts)
      if (fence !== tenure?.claimed)
        yield [
          `reports the outcome of fence ${fence}`,
          withEntryApplied(withoutAttempt(node, fence), this.#entryFactory.report(fence)),
        ]
    yield* this.#faultMoves(state, node)
  }

  /**
   * Yields the steps in which the node resigns, crashes or loses its disk.
   *
   * Crashes and disk losses are omitted in the last epoch. A restarted node cannot become the owner again, so a crash
   * equals taking no further step. The property 'a new holder is never stuck' tries the loss of each disk itself.
   */
  *#faultMoves(state: State, node: Node): Iterable<NodeMove> {
    const { epochs } = this.#options
    if (node.epoch > 0 && node.epoch < epochs)
      yield [`gives up epoch ${node.epoch}`, this.#resign(state, node)]
    if (state.epoch === epochs) return
    if (node.epoch > 0 || node.last !== undefined)
      yield ['crashes and restarts', { ...EMPTY_NODE, disk: node.disk }]
    if (state.disksToLose > 0 && node.disk.log.length > 0)
      yield ['loses its disk', EMPTY_NODE, { disksToLose: state.disksToLose - 1 }]
  }

  *#takeoverMoves(state: State, node: Node): Iterable<NodeMove> {
    const { log, task } = node.disk
    if (isCaughtUp(log, node.needs) || !this.#isRuleEnabled('catch-up')) {
      const tenure = { draft: task, pending: [], claimed: 0 }
      const isReusable = node.last !== undefined && hasDecision(log, 'change', node.last)
      const last = isReusable || !this.#isRuleEnabled('fresh-actor') ? node.last : undefined
      yield ['begins its tenure', this.#removeStaleIntents(state, { ...node, needs: [], tenure, last })]
    }
    const intent = nextIntentToPublish(log, node.needs)
    if (intent !== undefined) yield [`takes over ${intent.name}`, this.#publish(node, intent)]
  }

  *#ownerMoves(state: State, node: Node, tenure: OwnerState): Iterable<NodeMove> {
    const newest = tenure.pending.at(-1)
    if (newest !== undefined && !state.submitted.includes(newest))
      yield* this.#submitMoves(state, node, newest)
    else if (state.sent.filter(({ kind }) => kind === 'intent').length < this.#options.proposals)
      for (const task of this.#nextTaskStates(node, tenure)) yield this.#propose(node, tenure, task)
    const oldest = tenure.pending[0]
    if (oldest === undefined) return
    if (state.committed.includes(oldest)) yield this.#onCommitConfirmed(state, node, tenure, oldest)
    if (!this.#isRuleEnabled('no-voiding-on-timeout'))
      yield [
        'times out and removes its intents',
        this.#resign(state, this.#removeIntents(node, tenure.pending)),
      ]
  }

  /**
   * Yields the task states that the owner may propose next. The owner may assume at any time that an attempt from an
   * earlier epoch is lost.
   */
  *#nextTaskStates(
    { disk, attempts }: Node,
    { draft: { phase, fence }, claimed }: OwnerState,
  ): Iterable<Task> {
    if (phase === 'absent') yield { phase: 'queued', fence }
    if (phase === 'completed' || phase === 'cancelled') yield { phase: 'dropped', fence }
    if (phase !== 'queued' && phase !== 'running') return
    yield { phase: 'cancelled', fence }
    if (claimed === 0) yield { phase: 'running', fence: fence + 1 }
    if (phase !== 'running') return
    if (attempts.includes(claimed)) yield { phase: 'completed', fence }
    for (const entry of disk.log)
      if (entry.kind === 'report' && (entry.fence === fence || !this.#isRuleEnabled('fence-check')))
        yield { phase: 'completed', fence: entry.fence }
  }

  #propose(before: Node, { pending, claimed }: OwnerState, task: Task): NodeMove {
    const { epoch, last, disk } = before
    const causes = pending.reduce<Log>(withEntry, changesIn(disk.log))
    const intent = this.#entryFactory.intent(epoch, last?.actor ?? epoch, (last?.n ?? 0) + 1, task, causes)
    const tenure = {
      draft: task,
      pending: [...pending, intent],
      claimed: task.phase === 'running' ? task.fence : claimed,
    }
    let node = withEntryApplied({ ...before, tenure, last: intent }, intent)
    if (!this.#isRuleEnabled('commit-before-apply')) node = this.#publish(node, intent)
    if (!this.#isRuleEnabled('follow-up-in-proposal')) node = { ...node, disk: withFollowUp(node.disk, task) }
    return [`proposes ${intent.name}`, node]
  }

  /**
   * Yields the steps that submit a proposal to Raft. The proposer and one peer (a write quorum) must have stored it
   * first.
   */
  *#submitMoves(state: State, node: Node, intent: Intent): Iterable<NodeMove> {
    const submitted = withEntry(state.submitted, intent)
    if (!this.#isRuleEnabled('replicas-before-mark')) yield [`submits ${intent.name}`, node, { submitted }]
    for (const [i, peer] of state.nodes.entries()) {
      const isPostponed = peer.epoch === 0 && this.#options.allDeliveries !== true
      if (peer === node || !(isPostponed || peer.disk.log.includes(intent))) continue
      const nodes = state.nodes.with(i, withEntryApplied(peer, intent))
      yield [`submits ${intent.name}, which ${NODE_NAMES[i]} has stored`, node, { submitted, nodes }]
    }
  }

  /**
   * Returns the step in which the owner learns of a commit and publishes the change. Raft's response may arrive long
   * after the next epoch began.
   */
  #onCommitConfirmed(state: State, before: Node, tenure: OwnerState, intent: Intent): NodeMove {
    const node = this.#publish({ ...before, tenure: { ...tenure, pending: tenure.pending.slice(1) } }, intent)
    const { phase, fence } = intent.task
    const action = `publishes ${intent.name}`
    if (phase !== 'running') return [action, phase === 'completed' ? withoutAttempt(node, fence) : node]
    const starts = [...state.starts, fence].sort()
    return [`${action} and starts the handler`, { ...node, attempts: [...node.attempts, fence] }, { starts }]
  }

  #publish(node: Node, intent: Intent): Node {
    const { actor, n } = intent
    const dot = this.#isRuleEnabled('original-dots')
      ? `${actor}.${n}`
      : `${actor}.${n}, renumbered in epoch ${node.epoch}`
    const earlier = node.disk.log.filter(
      each => each.kind === 'change' && each.intent.actor === actor && each.intent.n < n,
    )
    return withEntryApplied(node, this.#entryFactory.change(intent, dot, withEntry(earlier, intent)))
  }

  /**
   * Makes an owner remove the undecided proposals of earlier epochs. If it finds a proposal of a later epoch, it has
   * been replaced and resigns.
   */
  #removeStaleIntents(state: State, node: Node): Node {
    if (node.tenure === undefined) return node
    const foreign = openIntents(node.disk.log).filter(({ epoch }) => epoch !== node.epoch)
    const stale = foreign.filter(
      ({ epoch }) => epoch < node.epoch || !this.#isRuleEnabled('drop-only-earlier-epochs'),
    )
    const swept = this.#removeIntents(node, stale)
    return stale.length < foreign.length ? this.#resign(state, swept) : swept
  }

  /**
   * Gives up ownership and discards the uncommitted task state. Proposals that were never submitted to Raft cannot
   * commit, so they are removed immediately.
   */
  #resign(state: State, node: Node): Node {
    const unsubmitted = node.tenure?.pending.filter(intent => !state.submitted.includes(intent)) ?? []
    return this.#removeIntents({ ...node, epoch: 0, needs: [], tenure: undefined }, unsubmitted)
  }

  #removeIntents(node: Node, intents: readonly Intent[]): Node {
    return intents.map(intent => this.#entryFactory.removal(intent, [intent])).reduce(withEntryApplied, node)
  }
}

function withEntryApplied(node: Node, entry: Entry): Node {
  return { ...node, disk: applyEntry(node.disk, entry) }
}

function withoutAttempt(node: Node, fence: number): Node {
  return { ...node, attempts: node.attempts.filter(each => each !== fence) }
}

function changesIn(log: Log): Log {
  return log.filter(({ kind }) => kind === 'change')
}
