/** A process that runs seeds for another one (jobs.ts), with the options of the same command line. */

import { readOptions } from './command-line.ts'
import { type Ask, runJob, type Said } from './jobs.ts'
import { runnerOf } from './runners.ts'

const runner = runnerOf(readOptions(process.argv.slice(2)))

process.on('message', (job: Ask) => {
  runJob(job, runner).then((said: Said) => process.send?.(said))
})
// The parent process has ended, in whatever way.
process.on('disconnect', () => process.exit(1))
