/** Generates workflows as data. The outcome of a program does not depend on timing, except for the winners of its races. */

import { SeededRandom } from '../../../../sim/seeded-random.ts'

export interface Child {
  readonly guarantee: 'at-least-once' | 'at-most-once' | 'exactly-once'
  readonly fails: boolean
}

/** `isShared` steps all have one name. A `lookup` is I/O outside of steps, whose duration differs in each invocation. */
export type Part =
  | { readonly kind: 'step'; readonly isShared: boolean; readonly ms: number }
  | { readonly kind: 'lookup' | 'caught' }
  | { readonly kind: 'sleep' | 'race'; readonly ms: number }
  | { readonly kind: 'wrapped'; readonly body: Body }
  | { readonly kind: 'all' | 'limiter' | 'pool'; readonly branches: readonly Body[] }
  | { readonly kind: 'each'; readonly removesItems: boolean; readonly body: Body }
  | { readonly kind: 'children'; readonly children: readonly Child[]; readonly isCaught: boolean }
  | { readonly kind: 'deadline' | 'reminders'; readonly message: string }

export type Body = readonly Part[]

export interface Program {
  readonly body: Body
  /** The workflow restarts between its rounds. */
  readonly rounds: number
  /** When each message is sent, in ms from the start. */
  readonly messages: ReadonlyArray<{ readonly name: string; readonly at: number }>
  /** True if calls with one name run in branches that nothing identifies. Only such a program may be blocked. */
  readonly isAmbiguous: boolean
  /** True if the handler's source suggests a race between branches, so that Carillon distrusts the stack of every call. */
  readonly seemsToRace: boolean
}

export const DEADLINE_MS = 40_000
const GUARANTEES = ['at-least-once', 'at-most-once', 'exactly-once'] as const
const ANYWHERE = ['step', 'step', 'step', 'sleep', 'wrapped'] as const
const OUTSIDE_LOOPS = ['race', 'caught', 'children', 'deadline', 'reminders'] as const
const PARALLEL = ['all', 'all', 'limiter', 'limiter', 'pool'] as const

interface Place {
  readonly depth: number
  readonly isInLoop: boolean
  /** True in a parallel branch. `isAnonymous` is true if the branch has no index, or hides it behind a wrapper. */
  readonly isParallel: boolean
  readonly isAnonymous: boolean
}

export function generateProgram(seed: number, seemsToRace = false): Program {
  const random = new SeededRandom(`workflow ${seed}`)
  const chance = (share: number): boolean => random.float() < share
  const pick = <T>(choices: readonly T[]): T => choices[Math.floor(random.float() * choices.length)] as T
  const several = <T>(counts: readonly number[], make: () => T): T[] =>
    Array.from({ length: pick(counts) }, make)
  const sharesNames = chance(0.6)
  const messages: Array<Program['messages'][number]> = []
  let isAmbiguous = false

  const bodyAt = (place: Place, lengths = [1, 1, 2]): Body =>
    several(lengths, (): Body => (chance(0.5) ? [{ kind: 'lookup' }, partAt(place)] : [partAt(place)])).flat()

  function partAt(place: Place): Part {
    const inner = { ...place, depth: place.depth + 1 }
    const kind = pick([
      ...(place.depth < 2 ? ANYWHERE : (['step'] as const)),
      ...(place.depth < 2 && !place.isInLoop ? OUTSIDE_LOOPS : []),
      ...(place.depth === 0 ? [...PARALLEL, ...(['each', 'each'] as const)] : []),
      ...(place.depth === 1 ? [pick(PARALLEL)] : []),
      ...(place.isParallel ? (['step', 'step', 'step', 'step'] as const) : []),
    ])
    switch (kind) {
      case 'step': {
        const isShared = sharesNames && chance(0.8)
        isAmbiguous ||= isShared && place.isAnonymous
        return { kind, isShared, ms: pick([0, 5, 100]) }
      }
      case 'sleep':
      case 'race':
        return { kind, ms: pick([50, 3000]) }
      case 'caught':
        return { kind }
      case 'wrapped':
        return { kind, body: bodyAt({ ...inner, isAnonymous: place.isParallel }) }
      case 'each':
        return { kind, removesItems: chance(0.7), body: bodyAt({ ...inner, isInLoop: true }, [1]) }
      case 'children':
        return { kind, children: several([1, 2], () => childOf(0.2)), isCaught: true }
      case 'deadline':
      case 'reminders': {
        const at =
          kind === 'deadline' ? DEADLINE_MS + pick([-15_000, 15_000]) : pick([1000, 6000, 8000, 13_000])
        messages.push({ name: `message ${messages.length}`, at })
        return { kind, message: `message ${messages.length - 1}` }
      }
      default: {
        const branch = { ...inner, isParallel: true, isAnonymous: place.isAnonymous || kind !== 'all' }
        return { kind, branches: several(kind === 'all' ? [2, 3] : [3], () => bodyAt(branch)) }
      }
    }
  }

  const childOf = (failures: number): Child => ({ guarantee: pick(GUARANTEES), fails: chance(failures) })
  const body = [...bodyAt({ depth: 0, isInLoop: false, isParallel: false, isAnonymous: false }, [1, 2, 3])]
  if (chance(0.2)) body.push({ kind: 'children', children: [childOf(0.7)], isCaught: false })
  return { body, rounds: chance(0.15) ? 2 : 1, messages, isAmbiguous, seemsToRace }
}
