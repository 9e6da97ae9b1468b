/** Makes the links between one node and some others flap: they go down or come back every 20 s. */

import { type MeshFault, namesOf, pickNodeAndMinority, randomDuration, randomPermutation } from './fault.ts'

const FLAP_INTERVAL_MS = 20_000

export const flappingLinks: MeshFault = {
  name: 'flip-flop',
  meanMs: 60_000,
  disablesNodes: false,
  plan({ random, size, isGentle }) {
    const { one, few } = pickNodeAndMinority(random, size)
    const others =
      isGentle || random.float() < 0.5 ? few : randomPermutation(random, size).filter(each => each !== one)
    return {
      nodes: [one],
      others,
      lastsMs: randomDuration(random, 2 * FLAP_INTERVAL_MS, 8 * FLAP_INTERVAL_MS),
    }
  },
  strike({ nodesOf, disturb, clock, trace }, { nodes, others }) {
    const [one, rest] = [nodesOf(nodes), nodesOf(others)]
    let ends: Array<() => void> = []
    let isOver = false
    const flip = (): void => {
      if (isOver) return
      if (ends.length > 0) for (const end of ends.splice(0)) end()
      else ends = [disturb(one, rest, { cut: true }), disturb(rest, one, { cut: true })]
      const how = ends.length > 0 ? 'cut off from' : 'with'
      trace.note(`flip: ${namesOf(one)} is ${how} ${namesOf(rest)}`)
      clock.setTimer(FLAP_INTERVAL_MS, flip)
    }
    flip()
    return () => {
      isOver = true
      for (const end of ends) end()
    }
  },
}
