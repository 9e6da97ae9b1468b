/** A checker verifies one invariant of a standalone simulation, using only what clients and handlers observed. */

import type { History } from '../history.ts'

export interface Checker {
  readonly name: string
  check(history: History, fail: (text: string) => void): void
}
