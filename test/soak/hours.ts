/**
 * Simulates meshes for several virtual hours, with infrequent faults and a quiet period at the end of each hour. The
 * `limits` checker verifies that no engine state grows from hour to hour.
 */

import { runMesh } from '../../sim/mesh/run.ts'

const MIXES = ['task-calm', 'task-crash', 'task-moves', 'task-partition']
const HOURS = 6
const NODES = 4

/** Returns a message for each failure. The seed determines the mix. */
export async function hours({ seeds, seed: first }: { seeds: number; seed: number }): Promise<string[]> {
  console.log(
    `hours: seeds ${first} to ${first + seeds - 1}, ${HOURS} virtual hours each, in turn ${MIXES.join(', ')}`,
  )
  const failures: string[] = []
  for (let seed = first; seed < first + seeds; seed++) {
    const mix = MIXES[(seed - 1) % MIXES.length] as string
    const from = performance.now()
    const { faults, counters } = await runMesh({ seed, mix, minutes: HOURS * 60, nodes: NODES })
    const tookS = Math.round((performance.now() - from) / 1000)
    const did = `${counters['acknowledged calls']} calls, ${counters.attempts} attempts, ${tookS} s`
    console.log(`  seed ${seed}, ${mix}: ${faults.length === 0 ? 'passed' : 'FAILED'}, ${did}`)
    for (const fault of faults) {
      const [said] = fault.split('\n')
      console.log(`    ${said}`)
      failures.push(
        `${said}: npm run sim -- --nodes ${NODES} --seed ${seed} --minutes ${HOURS * 60} --mix ${mix}`,
      )
    }
  }
  return failures
}
