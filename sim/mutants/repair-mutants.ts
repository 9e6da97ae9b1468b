/** The bugs in bulk operations and queue pauses that the repair simulation and the comparisons must detect. */

import { FifoTargets } from '../../src/api/bulk/fifo-targets.ts'
import { BulkLoop } from '../../src/api/bulk/loop.ts'
import { CallSender } from '../../src/api/calls/call-sender.ts'
import { QueuePauses } from '../../src/engine/limits/queue-pauses.ts'
import { ChildTasks } from '../../src/engine/runs/steps/children.ts'
import type { Mutant } from './mutant.ts'
import { patchMutant } from './patched.ts'

export const REPEATS_CHANGES: Mutant = patchMutant(
  'bulk-without-precondition',
  'a repeated page changes its tasks again',
  CallSender.prototype,
  'change',
  change =>
    function (method, fields, ...others) {
      return change.call(this, method, { ...(fields as object), ifUnchanged: undefined }, ...others)
    },
)

export const OMITS_CANCELLATIONS: Mutant = patchMutant(
  'bulk-omits-cancellations',
  'an operation counts a cancellation that it has not sent',
  CallSender.prototype,
  'change',
  change =>
    function (method, ...others) {
      return method === 'cancel' ? Promise.resolve({ cancelled: true }) : change.call(this, method, ...others)
    },
)

export const REORDERS_FIFO_TASKS: Mutant = patchMutant(
  'bulk-reorders',
  'an operation changes the tasks of a FIFO queue in the wrong order',
  FifoTargets.prototype,
  'take',
  take =>
    function (room) {
      const targets = take.call(this, room) as unknown[]
      // The last target stays last, because it marks the operation's progress.
      return [...targets.slice(0, -1).reverse(), ...targets.slice(-1)]
    },
)

export const NEVER_RESUMES: Mutant = patchMutant(
  'bulk-never-resumes',
  'an interrupted operation does not continue',
  BulkLoop.prototype,
  'run',
  run => {
    let starts = 0
    return function () {
      return starts++ === 0 ? run.call(this) : new Promise(() => undefined)
    }
  },
)

export const IGNORES_QUEUE_PAUSES: Mutant = patchMutant(
  'queue-pause-ignored',
  'a node confirms the pause of a queue, but starts its runs',
  QueuePauses.prototype,
  'update',
  update =>
    function (_controls, now) {
      return update.call(this, [], now)
    },
)

export const KEEPS_DEAD_CHILDREN: Mutant = patchMutant(
  'retry-keeps-dead-children',
  'a parent that starts over leaves its dead children behind',
  ChildTasks.prototype,
  'carryOver',
  carryOver =>
    function (...all) {
      carryOver.call(this, ...all)
      return []
    },
)
