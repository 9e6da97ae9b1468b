/**
 * RandomStreams: a seeded generator that gives each source of randomness an independent stream. In the mesh simulator, an extra draw
 * for one link, disk or timer therefore changes no other draw, and saved scenarios survive unrelated changes of the engine.
 *
 * A plain SeededRandom serves all sources from one sequence. `carillon/testing` uses that, because users' tests depend on their seeds.
 */

import { SeededRandom } from './seeded-random.ts'

export class RandomStreams extends SeededRandom {
  readonly #streams = new Map<string | number, RandomStreams>()

  override fork(label: string): RandomStreams {
    return new RandomStreams(`${this.seed}/${label}`)
  }

  /**
   * Returns the generator for a named source of randomness. Unlike with `fork`, a second call with the same name
   * continues the same sequence.
   */
  stream(source: string | number): RandomStreams {
    let stream = this.#streams.get(source)
    if (stream === undefined) {
      stream = this.fork(`stream ${source}`)
      this.#streams.set(source, stream)
    }
    return stream
  }
}
