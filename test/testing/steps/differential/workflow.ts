/** Interprets a program as a workflow handler. Each side effect has a label, so that a call can recognise its own result. */

import type { Run } from '../../../../src/index.ts'
import { createLimiter } from '../limiter.ts'
import { type Body, type Child, DEADLINE_MS, type Part, type Program } from './programs.ts'

/** Everything outside of Carillon. It outlives crashes. */
export interface World {
  readonly startedAt: number
  /** Marks an await. A disturbance can throw here. */
  point(): void
  /** Returns the lookup function of a new invocation. */
  invoke(): (id: string) => Promise<void>
  /** Performs a side effect. Like a payment service, it returns the first label that it has seen with the key. */
  effect(label: string, key: string, ms: number, guarantee?: Child['guarantee']): Promise<string>
  hasEffect(label: string): boolean
  received(label: string, result: unknown): void
  childFailed(error: Error): void
}

/** The number of these side effects depends on timing. */
export const OPTIONAL = 'optional '
const REMINDERS_MAX = 20

export function handlersOf({ body, rounds, messages, seemsToRace }: Program, world: World) {
  async function child({ payload, idempotencyKey }: Run<Child & { label: string }>): Promise<string> {
    const result = await world.effect(payload.label, idempotencyKey, 20, payload.guarantee)
    if (!payload.fails) return result
    throw Object.assign(new Error('The child fails'), { retryable: payload.guarantee === 'at-most-once' })
  }

  // The helpers are inside the handler, because Carillon cannot read other functions that Vitest has transformed.
  async function workflow(run: Run<number>): Promise<unknown> {
    const lookUp = world.invoke()
    const round = run.payload

    async function step(name: string, label: string, ms = 0): Promise<string> {
      const result = await run.step(name, ({ idempotencyKey }) => world.effect(label, idempotencyKey, ms))
      world.received(label, result)
      return result
    }

    async function execute(parts: Body, path: string): Promise<unknown[]> {
      const results: unknown[] = []
      for (const [i, part] of parts.entries()) {
        results.push(await executePart(part, `${path}.${i}`))
        world.point()
      }
      return results
    }

    async function executePart(part: Part, id: string): Promise<unknown> {
      switch (part.kind) {
        case 'step':
          return await step(part.isShared ? 'charge' : id, id, part.ms)
        case 'lookup':
          return await lookUp(id)
        case 'sleep':
          return await run.sleep(part.ms)
        case 'caught': {
          const refuse = () => Promise.reject(new RangeError('Refused'))
          return await run.step(id, refuse).catch(() => step(`${id} fallback`, id))
        }
        case 'race': {
          const winner = await Promise.race([step(id, OPTIONAL + id, 100), run.sleep(part.ms, { name: id })])
          // A replay with another winner gets a result that it does not expect.
          await step(`${id} won`, `${OPTIONAL}${id} won by ${winner ?? 'the sleep'}`)
          return undefined
        }
        case 'wrapped':
          return await new Promise((resolve, reject) => {
            execute(part.body, id).then(value => resolve(value), reject)
          })
        case 'all':
          return await Promise.all(part.branches.map((branch, i) => execute(branch, `${id}/${i}`)))
        case 'limiter': {
          const limit = createLimiter(2)
          return await Promise.all(
            part.branches.map((branch, i) => limit(() => execute(branch, `${id}/${i}`))),
          )
        }
        case 'pool': {
          const queue = part.branches.entries()
          const results: unknown[] = []
          const work = async (): Promise<void> => {
            for (const [i, branch] of queue) results[i] = await execute(branch, `${id}/${i}`)
          }
          await Promise.all([work(), work()])
          return results
        }
        case 'each': {
          const fetchPage = (after = 0) => {
            const isLeft = (n: number) =>
              n > after && !(part.removesItems && world.hasEffect(`${id} pay ${n}`))
            const items = [1, 2, 3].filter(isLeft).slice(0, 2)
            return { items: items.map(n => ({ id: n })), cursor: items.at(-1) }
          }
          for await (const item of run.each(id, fetchPage)) {
            await step('pay', `${id} pay ${item.id}`)
            await execute(part.body, `${id} item ${item.id}`)
          }
          return undefined
        }
        case 'children': {
          const tasks = part.children.map((each, i) => ({
            name: 'child',
            guarantee: each.guarantee,
            payload: { ...each, label: `${id} child ${i}` },
          }))
          try {
            if (tasks.length === 1) return await run.all(tasks)
            // The error of `run.all()` shows only the first failure.
            const outcomes = await run.all(tasks, { until: 'settled' })
            const reasons = outcomes.flatMap(each => (each.status === 'rejected' ? [each.reason] : []))
            if (reasons.length === 0) return outcomes
            throw new Error(reasons.join())
          } catch (error) {
            world.childFailed(error as Error)
            if (!part.isCaught) throw error
            return await step(`${id} failed`, `${id} failed`)
          }
        }
        case 'deadline': {
          const isTimely = messages.some(({ name, at }) => name === part.message && at < DEADLINE_MS)
          const wait = run.waitFor(`${part.message} ${round}`, { deadline: world.startedAt + DEADLINE_MS })
          const result = await wait.catch(({ code }) => code)
          world.received(isTimely ? part.message : 'TIMEOUT', result)
          return result
        }
        case 'reminders':
          for (let day = 0; day < REMINDERS_MAX; day++) {
            const result = await Promise.race([run.waitFor(`${part.message} ${round}`), run.sleep('5s')])
            if (result !== undefined) return result
            await step(`${id} remind`, `${OPTIONAL}${id} remind ${day}`, 2000)
            await lookUp(id)
          }
          return world.received(part.message, 'no message')
      }
    }

    const results = await execute(body, `round ${round}`)
    return round < rounds ? run.restart(round + 1) : results
  }

  const source = `${workflow}${seemsToRace ? 'Promise.race(branches)' : ''}`
  workflow.toString = () => source
  return { workflow, child }
}
