/**
 * Random: the only source of randomness. The system's is unpredictable (ids, jitter); the simulator's is a seeded generator,
 * so that a run can be repeated.
 */

export interface Random {
  /** Uniform in [0, 1). */
  float(): number
  /** `length` fresh random bytes, owned by the caller. */
  bytes(length: number): Uint8Array
  /** An independent sequence for one source of randomness. Only the simulator needs to separate sources. */
  stream?(source: string | number): Random
}

/** The stream for `source`, or `random` itself if the generator has a single sequence. */
export function streamOf(random: Random, source: string | number): Random {
  return random.stream?.(source) ?? random
}
