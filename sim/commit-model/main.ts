/** Explores the commit model, and prints the number of states or a shortest counterexample. */

import { parseArgs } from 'node:util'
import { explore } from './explore.ts'
import { PROPERTIES } from './properties.ts'
import { CommitModel, RULES } from './protocol.ts'

const USAGE = `Usage: node sim/commit-model/main.ts [--epochs N] [--proposals N] [--lost-disks N] [--all-deliveries] [--without RULE]
Rules: ${RULES.join(', ')}`

const { states, violation } = explore(modelFromArguments(), PROPERTIES)
console.log(
  `${states} states, ${violation === undefined ? 'no violation' : `violated: ${violation.property}`}`,
)
for (const [i, action] of violation?.trace.entries() ?? []) console.log(`${i + 1}. ${action}`)
process.exitCode = violation === undefined ? 0 : 1

function modelFromArguments(): CommitModel {
  try {
    const { values } = parseArgs({
      options: {
        epochs: { type: 'string', default: '2' },
        proposals: { type: 'string', default: '4' },
        'lost-disks': { type: 'string', default: '1' },
        'all-deliveries': { type: 'boolean', default: false },
        without: { type: 'string' },
      },
    })
    const bound = (flag: 'epochs' | 'proposals' | 'lost-disks'): number => {
      if (!/^\d+$/.test(values[flag])) throw new Error(`--${flag} must be a whole number.`)
      return Number(values[flag])
    }
    const without = RULES.find(rule => rule === values.without)
    if (without !== values.without) throw new Error(`Unknown rule: ${values.without}`)
    const bounds = { epochs: bound('epochs'), proposals: bound('proposals'), lostDisks: bound('lost-disks') }
    return new CommitModel({ ...bounds, without, allDeliveries: values['all-deliveries'] })
  } catch (error) {
    console.error(`${(error as Error).message}\n${USAGE}`)
    process.exit(2)
  }
}
