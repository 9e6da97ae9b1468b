/** A node process with strict tasks and adjustable clocks (strict-program.ts, movable-clock.mjs). */

import { type ChildProcess, spawn } from 'node:child_process'
import { renameSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import type { StrictTask } from './strict-checker.ts'

const PROGRAM = join(import.meta.dirname, 'strict-program.ts')
const CLOCK = join(import.meta.dirname, 'movable-clock.mjs')

export interface Report {
  /** The number of members that the node sees as live. */
  readonly live: number
  /** The number of ranges that the node owns. */
  readonly owned: number
  readonly refused: readonly string[]
}

interface Clocks {
  readonly aheadMs: number
  readonly sleptMs: number
}

export class StrictNode {
  readonly child: ChildProcess
  readonly #clockFile: string
  #clocks: Clocks = { aheadMs: 0, sleptMs: 0 }
  /** The latest status report. */
  said: Report = { live: 0, owned: 0, refused: [] }

  constructor(options: object, clockFile: string) {
    this.#clockFile = clockFile
    this.setClock({})
    this.child = spawn(process.execPath, ['--import', CLOCK, PROGRAM, JSON.stringify(options)], {
      stdio: ['ignore', 'pipe', 'inherit', 'ipc'],
      env: { ...process.env, CLOCK_FILE: clockFile },
    })
    createInterface({ input: this.child.stdout as NodeJS.ReadableStream }).on('line', line => {
      if (line.startsWith('{')) this.said = JSON.parse(line) as Report
    })
  }

  schedule(tasks: readonly StrictTask[]): void {
    this.child.send(tasks)
  }

  setClock(clocks: Partial<Clocks>): void {
    this.#clocks = { ...this.#clocks, ...clocks }
    // Replace the file atomically, because the child may read it at any time.
    writeFileSync(`${this.#clockFile}.new`, JSON.stringify(this.#clocks))
    renameSync(`${this.#clockFile}.new`, this.#clockFile)
  }

  kill(): void {
    this.child.kill('SIGKILL')
  }
}
