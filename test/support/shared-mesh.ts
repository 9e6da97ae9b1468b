import { afterAll, beforeAll } from 'vitest'
import { type LoopbackNode, LoopbackNodes } from './loopback-nodes.ts'

/** A three-node mesh that all tests in a describe block share. Only the last test may stop nodes. */
export class SharedMesh {
  #all: LoopbackNodes | undefined
  #nodes: readonly [LoopbackNode, LoopbackNode, LoopbackNode] | undefined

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

  get nodes(): readonly [LoopbackNode, LoopbackNode, LoopbackNode] {
    return this.#nodes as readonly [LoopbackNode, LoopbackNode, LoopbackNode]
  }
}
