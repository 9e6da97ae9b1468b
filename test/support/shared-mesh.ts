import { afterAll, beforeAll } from 'vitest'
import { LoopbackNodes, type Made } from './loopback-nodes.ts'

/** A three-node mesh that all tests in a describe block share. Only the last test may stop nodes. */
export class SharedMesh {
  #all: LoopbackNodes | undefined
  #nodes: readonly [Made, Made, Made] | undefined

  constructor() {
    beforeAll(async () => {
      this.#all = await LoopbackNodes.make()
      this.#nodes = await this.#all.three()
    })
    afterAll(() => this.#all?.close())
  }

  get all(): LoopbackNodes {
    return this.#all as LoopbackNodes
  }

  get nodes(): readonly [Made, Made, Made] {
    return this.#nodes as readonly [Made, Made, Made]
  }
}
