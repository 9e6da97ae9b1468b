/** Mutants that let too many or too few nodes decide during a partition. */

import { Owners } from '../../../src/engine/mesh/ranges/owners.ts'
import { Primacy } from '../../../src/engine/mesh/ranges/primacy.ts'
import { MajorityGate } from '../../../src/engine/runs/start-rules/majority-gate.ts'
import { CircuitForwarder } from '../../../src/protocols/relay/forwarder.ts'
import type { Mutant } from '../../mutants/mutant.ts'
import { combineMutants, patchMutant } from '../../mutants/patched.ts'
import { DECISIONS_MIX, MISSING_LINK_MIX } from '../mixes.ts'

export const DECISION_MUTANTS: readonly Mutant[] = [
  combineMutants(
    'minority-decides',
    'a node without a majority changes tasks and advances workflows',
    DECISIONS_MIX,
    [
      patchMutant('isPrimary', '', Primacy.prototype, 'isPrimary', () => () => true),
      patchMutant('isUnconditional', '', Primacy.prototype, 'isUnconditional', () => () => true),
    ],
  ),
  combineMutants('minority-starts', 'a node without a majority starts runs', 'task-partition', [
    patchMutant('holds', '', MajorityGate.prototype, 'holds', () => () => false),
    patchMutant('stops', '', MajorityGate.prototype, 'stops', () => () => false),
  ]),
  patchMutant(
    'majority-waits',
    'no node decides while a member is unreachable',
    Owners.prototype,
    'mayDecide',
    mayDecide =>
      function (this: unknown, range) {
        return !(this as Owners).hasUnreachableMember && mayDecide.call(this, range)
      },
    DECISIONS_MIX,
  ),
  patchMutant(
    'no-relay',
    'no node relays between two nodes that cannot connect directly',
    CircuitForwarder.prototype,
    'canReach',
    () => () => false,
    MISSING_LINK_MIX,
  ),
]
