/** The properties that must hold in every state of the commit model. */

import type { Properties } from './explore.ts'
import { isCaughtUp, isCoveredByCommit, nextIntentToPublish } from './replica.ts'
import { EMPTY_NODE, hasDecision, type Node, type State } from './state.ts'

export const PROPERTIES = {
  /**
   * A proposed change (an intent) is either committed or discarded, never both. Raft's commit position (the mark) never
   * covers a discarded intent, and no node removes a committed one.
   */
  'one fate': ({ sent, committed }) =>
    sent.every(
      entry =>
        entry.kind !== 'intent' ||
        (committed.includes(entry)
          ? !hasDecision(sent, 'removal', entry)
          : !isCoveredByCommit(committed, entry)),
    ),

  /**
   * Once a node has acquired a new epoch, no proposal of an earlier epoch can commit. The list of commits that the node
   * received with the epoch therefore stays complete.
   */
  'an epoch decides earlier proposals': ({ nodes, committed }) =>
    nodes.every(
      ({ epoch, tenure, needs }) =>
        tenure !== undefined || committed.every(intent => intent.epoch >= epoch || needs.includes(intent)),
    ),

  'only committed changes are applied': ({ sent, committed }) =>
    sent.every(entry => entry.kind !== 'change' || committed.includes(entry.intent)),

  'a follow-up shares the fate of its completion': ({ nodes, committed }) =>
    nodes.every(({ disk: { log, outbox } }) => {
      const ends = committed.filter(
        intent => intent.task.phase === 'completed' && hasDecision(log, 'change', intent),
      )
      return ends.length === outbox.length && ends.every(({ task }) => outbox.includes(task.fence))
    }),

  /** Each replica has applied a prefix of the committed changes, and its record is the result of that prefix. */
  'one linear history': ({ nodes, committed }) =>
    nodes.every(({ disk: { log, task } }) => {
      const applied = committed.filter(intent => hasDecision(log, 'change', intent))
      const { phase, fence } = (applied.at(-1) ?? EMPTY_NODE.disk).task
      return (
        applied.every((intent, i) => intent === committed[i]) && task.phase === phase && task.fence === fence
      )
    }),

  'at most one start per claim': ({ starts, committed }) =>
    starts.every(
      (fence, i) =>
        starts.indexOf(fence) === i &&
        committed.some(({ task }) => task.phase === 'running' && task.fence === fence),
    ),

  'one end': ({ committed }) =>
    committed.filter(({ task }) => task.phase === 'completed' || task.phase === 'cancelled').length <= 1,

  'only the latest claim completes': ({ committed }) =>
    committed.every(({ task }, i) => {
      const before = committed[i - 1]?.task
      return task.phase !== 'completed' || (before?.phase === 'running' && before.fence === task.fence)
    }),

  /**
   * A new owner can always recover all committed changes. If a disk may still be lost, any two of the three disks must
   * be enough.
   */
  'a new holder is never stuck': state =>
    state.disksToLose === 0
      ? canCatchUp(state, state.nodes)
      : state.nodes.every((_, lost) => canCatchUp(state, state.nodes.toSpliced(lost, 1))),
} satisfies Properties<State>

/**
 * Whether a new owner can recover every committed change from the disks of `survivors` alone. Assumes the worst case,
 * in which all removals of proposals arrive first.
 */
function canCatchUp({ sent, committed }: State, survivors: readonly Node[]): boolean {
  const log = sent.filter(
    entry => entry.kind === 'removal' || survivors.some(({ disk }) => disk.log.includes(entry)),
  )
  while (!isCaughtUp(log, committed)) {
    const intent = nextIntentToPublish(log, committed)
    if (intent === undefined) return false
    log.push({ kind: 'change', id: 0, name: intent.name, causes: [], intent })
  }
  return true
}
