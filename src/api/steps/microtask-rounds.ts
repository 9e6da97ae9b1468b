/**
 * A clock that advances once per round of the microtask queue. Each `await` of a settled promise takes one round. The
 * queue drains before any timer or I/O callback runs, so the clock has then passed every requested round.
 *
 * All workflows share the clock, because a chain of microtasks for each one would cost more than its step. For a
 * continuation that is already queued when counting begins, the count can be off by one round.
 */

const RESOLVED = Promise.resolve()

let round = 0
let lastRequestedRound = 0

export function currentRound(): number {
  return round
}

/** Keeps the clock running for `count` more rounds, and returns the last one. */
export function countRounds(count: number): number {
  if (round === lastRequestedRound) void RESOLVED.then(advance)
  lastRequestedRound = Math.max(lastRequestedRound, round + count)
  return round + count
}

function advance(): void {
  if (++round < lastRequestedRound) void RESOLVED.then(advance)
}
