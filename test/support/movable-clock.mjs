/**
 * A module for `node --import` that adjusts the clocks of a running process and its threads according to CLOCK_FILE.
 * `aheadMs` is added to the wall clock. `sleptMs` is time spent suspended, which the monotonic clock omits.
 */

import { readFileSync } from 'node:fs'

const System = Date
const running = performance.now.bind(performance)
const LOOK_MS = 20
let set = { aheadMs: 0, sleptMs: 0 }
let lookedAt = Number.NEGATIVE_INFINITY

function clocks() {
  const at = running()
  if (at - lookedAt >= LOOK_MS) {
    lookedAt = at
    set = JSON.parse(readFileSync(process.env.CLOCK_FILE, 'utf8'))
  }
  return set
}

performance.now = () => running() - clocks().sleptMs

globalThis.Date = class extends System {
  constructor(...given) {
    if (given.length === 0) super(System.now() + clocks().aheadMs)
    else super(...given)
  }

  static now() {
    return System.now() + clocks().aheadMs
  }
}
