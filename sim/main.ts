/**
 * The simulator's entry point: `npm run sim -- --seed 7`. It prints the seed and options first, and a replay command
 * for each failure. The same options always produce the same trace hash.
 */

import { type Options, readOptions, USAGE } from './command-line.ts'
import { huntAllMutants } from './hunts.ts'
import { runnerOf } from './runners.ts'
import { search } from './search.ts'
import { runSeeds } from './seeds.ts'
import { saveScenario, shrinkTo } from './shrinking.ts'

process.exitCode = await main(process.argv.slice(2))

async function main(args: string[]): Promise<number> {
  let options: Options
  try {
    options = readOptions(args)
  } catch (error) {
    console.error(`sim: ${error instanceof Error ? error.message.replaceAll('\n', ' ') : String(error)}`)
    return 2
  }
  if (options.help) {
    console.log(USAGE)
    return 0
  }
  const bug = options.scenario?.content.mutant
  if (bug !== undefined && options.mutant === undefined)
    console.log(`running without the scenario's known bug; pass --mutant ${bug} to inject it`)
  if (options.searchMinutes !== undefined) return (await search(options, options.searchMinutes)) ? 0 : 1
  if (options.mutants) return (await huntAllMutants(options)) ? 0 : 1
  if (options.saveScenario !== undefined) return saveScenario(options, options.saveScenario)
  if (options.shrink !== undefined) return shrinkTo(options, options.shrink)
  return (await runSeeds(options, runnerOf(options), args)) ? 0 : 1
}
