/** Mutants of shared limits. The flow-control checker must detect each of them, even on one node. */

import { Permits } from '../../../src/api/limits/permits.ts'
import { LimitTable } from '../../../src/engine/limits/limit-table.ts'
import { type LimitClaim, Limits } from '../../../src/engine/limits/limits.ts'
import type { HandlerLimit } from '../../../src/model/task/controls/limits.ts'
import type { Mutant } from '../../mutants/mutant.ts'
import { patchMutant } from '../../mutants/patched.ts'

const MIX = 'flow-crash'

export const FLOW_MUTANTS: readonly Mutant[] = [
  patchMutant(
    'limit-not-shared',
    'a handler gets its own copy of a shared limit',
    LimitTable.prototype,
    'declare',
    declare =>
      function (this: unknown, ...args) {
        const [handler, limit] = args as [string, HandlerLimit | undefined]
        const uses = limit?.uses?.map(use => (handler === 'fixed-cost' ? { ...use, name: handler } : use))
        return declare.call(this, handler, limit && { ...limit, uses })
      },
    MIX,
  ),
  patchMutant(
    'cost-ignored',
    'every run takes one rate token, whatever its cost',
    Limits.prototype,
    'admitClaims',
    admit =>
      function (this: unknown, who, claims, ...rest) {
        const cheap = (claims as LimitClaim[]).map(claim => ({ ...claim, cost: Math.min(1, claim.cost) }))
        return admit.call(this, who, cheap, ...rest)
      },
    MIX,
  ),
  patchMutant(
    'step-retry-uncounted',
    'the retry of a step takes no permit',
    Permits.prototype,
    'forStep',
    forStep =>
      function (this: unknown, run, limit, isFirst) {
        return isFirst === true ? forStep.call(this, run, limit, isFirst) : undefined
      },
    MIX,
  ),
]
