/** An application with every kind of task, and an external service that records their effects. */

import type { Run } from '../../../src/index.ts'

const RETRY = { kind: 'fixed', base: '1m', max: 2 }
const FIFO_LENGTH = 8

export class Service {
  /** While true, every call except a reservation fails. */
  isDown = true
  /** While true, every call takes ten minutes. */
  isSlow = false
  sleep
  /** The effects in the order in which they happened. The service ignores a repeated idempotency key. */
  readonly effects = []
  /** The names of the steps that each run has executed, including repetitions. */
  readonly executedSteps = new Map<string, string[]>()

  async call(
    what: string,
    { payload, scheduledAt, signal }: Run,
    key: string,
    isReliable = false,
  ): Promise<string> {
    if (this.isSlow && !isReliable) await this.sleep('10m', { signal })
    if (this.isDown && !isReliable) throw new Error('The service is down')
    const item = payload.isRecurring ? `${payload.item}@${payload.at ?? scheduledAt}` : payload.item
    if (!this.effects.some(each => each.key === key && each.what === what))
      this.effects.push({ what, item, key })
    return key
  }

  count(what: string, item: string): number {
    return this.effects.filter(each => each.what === what && each.item === item).length
  }
}

export function handlersOf(service: Service) {
  const step = (run: Run, name: string, { isReliable = false, undo = undefined } = {}) =>
    run.step(
      name,
      ({ idempotencyKey }) => {
        service.executedSteps.set(run.id, [...(service.executedSteps.get(run.id) ?? []), name])
        return service.call(name, run, idempotencyKey, isReliable)
      },
      undo && { undo: key => service.call(`undo ${name}`, run, key, undo === 'reliable') },
    )
  const charge = (run: Run) => service.call('charge', run, run.idempotencyKey)
  const childOf = ({ payload, scheduledAt }: Run) => ({
    name: payload.child.name,
    payload: {
      item: payload.item,
      isRecurring: payload.isRecurring,
      at: scheduledAt,
      ...payload.child.payload,
    },
    retry: RETRY,
    guarantee: payload.guarantee,
  })
  return {
    charge,
    post: charge,
    rotate: charge,
    signUp: (run: Run) => void run.schedule(childOf(run)),
    async order(run: Run) {
      const { undo, child, options, reserves = 'reserve' } = run.payload
      if (reserves) await step(run, reserves, { isReliable: true, undo })
      if (child === undefined) await step(run, 'charge')
      else await run.all([childOf(run)], options)
      if (reserves) await step(run, `finish ${reserves}`, { isReliable: true })
    },
  }
}

const CHARGE = { name: 'charge' }
const nested = payload => ({ name: 'order', payload: { reserves: 'hold', ...payload } })

const keyed = (key, task) => ({ ...task, key, keyTtl: '1m', id: undefined })
/** A later task takes the key of each of these tasks, if that task is dead by then. */
const RETAKEN = {
  retaken: keyed('plain', CHARGE),
  'retaken-parent': keyed('parent', { name: 'order', payload: { child: nested({ undo: 'reliable' }) } }),
  'saga-retaken': keyed('saga', { name: 'order', payload: { undo: 'reliable', child: CHARGE } }),
}
export const LATER_TASKS = Object.values(RETAKEN).map(({ name, key }) => ({ name, key, after: '30d' }))

/** Each kind charges its item once. */
const KINDS = {
  ...RETAKEN,
  plain: CHARGE,
  keyed: { ...CHARGE, key: 'invoice', id: undefined },
  'exactly-once': { ...CHARGE, guarantee: 'exactly-once' },
  'at-most-once': { ...CHARGE, guarantee: 'at-most-once', retry: undefined },
  'follow-up': { name: 'signUp', payload: { child: CHARGE } },
  workflow: { name: 'order' },
  saga: { name: 'order', payload: { undo: 'reliable' } },
  'late-undo': { name: 'order', payload: { undo: 'unreliable' } },
  'strict-saga': { name: 'order', guarantee: 'exactly-once', payload: { undo: 'unreliable' } },
  parent: { name: 'order', payload: { child: CHARGE } },
  'stepless-parent': { name: 'order', payload: { reserves: false, child: CHARGE } },
  'saga-parent': { name: 'order', payload: { undo: 'reliable', child: CHARGE } },
  'late-undo-parent': { name: 'order', payload: { undo: 'unreliable', child: CHARGE } },
  'strict-parent': {
    name: 'order',
    guarantee: 'exactly-once',
    payload: { undo: 'reliable', child: CHARGE, guarantee: 'exactly-once' },
  },
  'parent-of-saga': { name: 'order', payload: { child: nested({ undo: 'reliable' }) } },
  grandparent: { name: 'order', payload: { child: nested({ undo: 'reliable', child: CHARGE }) } },
  'saga-grandparent': {
    name: 'order',
    payload: { undo: 'reliable', child: nested({ reserves: false, child: CHARGE }) },
  },
  'settled-parent': { name: 'order', payload: { child: CHARGE, options: { until: 'settled' } } },
  'every-host': { name: 'rotate', on: 'all' },
  recurring: { ...CHARGE, every: '1h', payload: { isRecurring: true } },
  'recurring-parent': {
    name: 'order',
    every: '1h',
    payload: { isRecurring: true, reserves: false, child: CHARGE },
  },
  'recurring-hosts': { name: 'rotate', every: '1h', on: 'all', payload: { isRecurring: true } },
}

export const FIFO_ITEMS = Array.from({ length: FIFO_LENGTH }, (_, n) => `fifo-${n}`)
export const ONE_OFF_ITEMS = [
  ...Object.keys(KINDS).filter(kind => !kind.startsWith('recurring')),
  ...FIFO_ITEMS,
]

/** The tasks become due at `at`. The IDs of the FIFO tasks are not in their order. */
export function tasksAt(at: Date) {
  const fifo = FIFO_ITEMS.map(item => [
    item,
    { name: 'post', tenant: 'acme', inOrder: true, key: item, id: undefined },
  ])
  return [...Object.entries(KINDS), ...fifo].map(([item, { payload, ...options }]) => ({
    ...{ id: item, retry: RETRY, ...options, payload: { item, ...payload } },
    ...(options.every === undefined ? { at } : { anchor: at, start: at }),
  }))
}
