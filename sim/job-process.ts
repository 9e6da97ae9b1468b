/** Entry point of a child process that runs seeds for jobs.ts. It receives the parent's command-line arguments. */

import { readOptions } from './command-line.ts'
import { type JobRequest, type JobResponse, runJob } from './jobs.ts'
import { runnerOf } from './runners.ts'

const runner = runnerOf(readOptions(process.argv.slice(2)))

process.on('message', (job: JobRequest) => {
  runJob(job, runner).then((result: JobResponse) => process.send?.(result))
})
// Exit when the parent process exits.
process.on('disconnect', () => process.exit(1))
