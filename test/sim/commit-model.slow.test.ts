import { describe, expect, it } from 'vitest'
import { explore, type Model } from '../../sim/commit-model/explore.ts'
import { PROPERTIES } from '../../sim/commit-model/properties.ts'
import { CommitModel, type ExplorationBounds, RULES, type Rule } from '../../sim/commit-model/protocol.ts'
import { RECEIPT_PROPERTIES, RECEIPT_RULES, receiptModel } from '../../sim/commit-model/receipts.ts'
import { type State, stateKey } from '../../sim/commit-model/state.ts'

interface Scenario extends ExplorationBounds {
  /** The exploration starts after these actions. */
  readonly prefix: readonly RegExp[]
}

const COMMIT = [/A submits/, /Raft commits/, /A publishes/]
const CREATE = [/A acquires/, /A begins/, /A proposes/, ...COMMIT]
const START = [...CREATE, /A proposes .*running/, ...COMMIT]

const EMPTY: Scenario = { prefix: [], epochs: 2, proposals: 3, lostDisks: 1 }
const RUNNING: Scenario = { prefix: START, epochs: 2, proposals: 4, lostDisks: 0 }
const THREE_HOLDERS: Scenario = { prefix: [], epochs: 3, proposals: 1, lostDisks: 1 }
/** A part of EMPTY: B has published a creation while Raft's response to A is delayed. */
const TAKEN_OVER: Scenario = { ...EMPTY, prefix: [...CREATE.slice(0, -1), /B acquires/, /B takes over/] }

const COUNTEREXAMPLES: ReadonlyArray<readonly [Rule, keyof typeof PROPERTIES, Scenario]> = [
  ['commit-before-apply', 'only committed changes are applied', EMPTY],
  ['replicas-before-mark', 'a new holder is never stuck', EMPTY],
  ['fresh-actor', 'one fate', EMPTY],
  ['no-voiding-on-timeout', 'a new holder is never stuck', EMPTY],
  ['original-dots', 'one linear history', TAKEN_OVER],
  ['catch-up', 'at most one start per claim', RUNNING],
  ['catch-up', 'one end', RUNNING],
  ['drop-only-earlier-epochs', 'a new holder is never stuck', EMPTY],
  ['fence-check', 'only the latest claim completes', RUNNING],
  ['epoch-check', 'an epoch decides earlier proposals', EMPTY],
  ['follow-up-in-proposal', 'a follow-up shares the fate of its completion', RUNNING],
]

describe('the commit model', () => {
  // The state counts reveal an edit that accidentally removes behaviour from the model.
  it.each([
    ['an empty range', EMPTY, 62_867],
    ['a running attempt', RUNNING, 10_167],
    ['three competing holders', THREE_HOLDERS, 2609],
  ])('satisfies every property with %s', (_, scenario, states) => {
    expect(explore(modelOf(scenario), PROPERTIES)).toEqual({ states })
  })

  it.each(COUNTEREXAMPLES)('without %s violates "%s"', (rule, property, scenario) => {
    const { violation } = explore(modelOf(scenario, rule), { [property]: PROPERTIES[property] })
    expect(violation?.property).toBe(property)
  })

  it('has a counterexample for every rule and every property', () => {
    expect(new Set(COUNTEREXAMPLES.map(([rule]) => rule))).toEqual(new Set(RULES))
    expect(new Set(COUNTEREXAMPLES.map(([, name]) => name))).toEqual(new Set(Object.keys(PROPERTIES)))
  })

  it('does not survive the loss of two disks', () => {
    const { violation } = explore(modelOf({ ...EMPTY, lostDisks: 2 }), PROPERTIES)
    expect(violation?.property).toBe('a new holder is never stuck')
  })

  it('accepts the report of a detached attempt, and keeps its follow-up after the record is dropped', () => {
    const prefix = [
      ...[...START, /A gives up/, /A reports/, /A acquires/, /A begins/],
      ...[/A proposes .*completed/, ...COMMIT, /A proposes .*dropped/, ...COMMIT],
    ]
    const { nodes } = modelOf({ ...RUNNING, prefix }).initial
    expect(nodes[0]?.disk).toMatchObject({ task: { phase: 'dropped' }, outbox: [1] })
  })

  it('reaches the same states of Raft and the holders without symmetry and postponed deliveries', () => {
    const bounds = { epochs: 2, proposals: 1, lostDisks: 1 }
    const full = new CommitModel({ ...bounds, allDeliveries: true })
    const key = (state: State): string =>
      state.nodes.map(node => stateKey({ ...state, nodes: [node] })).join()
    const unreduced = holderStates({ initial: full.initial, steps: state => full.steps(state), key })
    expect(holderStates(new CommitModel(bounds))).toEqual(unreduced)
  })
})

describe('the receipt model', () => {
  it('creates a follow-up at most once', () => {
    expect(explore(receiptModel(), RECEIPT_PROPERTIES)).toEqual({ states: 591 })
  })

  it.each(RECEIPT_RULES)('creates a follow-up twice without %s', condition => {
    const { violation } = explore(receiptModel(condition), RECEIPT_PROPERTIES)
    expect(violation?.trace.filter(action => action === 'the target creates the task')).toHaveLength(2)
  })
})

function modelOf({ prefix, ...bounds }: Scenario, without?: Rule): Model<State> {
  const model = new CommitModel({ ...bounds, without })
  const initial = prefix.reduce((state, pattern) => {
    const step = model.steps(state).find(([action]) => pattern.test(action))
    if (step === undefined) throw new Error(`No enabled action matches ${pattern}.`)
    return step[1]
  }, model.initial)
  return { initial, key: model.key, steps: state => model.steps(state) }
}

/** Describes each reachable state without its passive replicas. Entries appear by name, because their ids differ between models. */
function holderStates(model: Model<State>): string[] {
  const found = new Set<string>()
  const names = (log: State['sent']): string[] => log.map(({ name }) => name).sort()
  const collect = ({ nodes, epoch, sent, committed }: State): boolean => {
    const holders = nodes
      .filter(node => node.epoch > 0)
      .map(node => [node.epoch, node.tenure?.draft.phase, names(node.disk.log)])
    found.add(JSON.stringify([epoch, names(sent), names(committed), holders.sort()]))
    return true
  }
  expect(explore(model, { ...PROPERTIES, collect }).violation).toBeUndefined()
  return [...found].sort()
}
