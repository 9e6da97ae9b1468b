/** Runs nodes as child processes that tests can kill, and collects their status reports. */

import { type ChildProcess, spawn } from 'node:child_process'
import { join } from 'node:path'
import { createInterface } from 'node:readline'

export const NODE_PROGRAM = join(import.meta.dirname, 'node-program.ts')

export interface Report {
  readonly slot?: number | undefined
  readonly address?: string | undefined
  readonly store?: string
  readonly url?: string | undefined
  /** The mesh ID. */
  readonly mesh?: string | undefined
  /** The number of members that the node sees as live. */
  readonly live?: number | undefined
  readonly liveStores?: readonly string[] | undefined
  readonly refused?: readonly string[]
  /** The number of unfinished tasks. */
  readonly open?: number
  /** The reason why the node failed to start or stopped. */
  readonly error?: { readonly code: string; readonly message: string }
}

export class NodeProcess {
  readonly child: ChildProcess
  /** The latest status report. */
  said: Report = {}

  constructor(options: object, program = NODE_PROGRAM) {
    this.child = spawn(process.execPath, [program, JSON.stringify(options)], {
      stdio: ['ignore', 'pipe', 'inherit'],
    })
    reportsOf(this.child, report => {
      this.said = report
    })
  }

  kill(): void {
    this.child.kill('SIGKILL')
  }
}

export function reportsOf(child: ChildProcess, heard: (report: Report) => void): void {
  createInterface({ input: child.stdout as NodeJS.ReadableStream }).on('line', line => {
    if (line.startsWith('{')) heard(JSON.parse(line) as Report)
  })
}
