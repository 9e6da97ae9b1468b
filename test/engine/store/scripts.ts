/** Short store workloads for tests that inject a fault at every write. */

import type { StoreChecker } from './checker.ts'
import type { StoreFixture } from './fixture.ts'

/** The ids that the scripts use. */
export const IDS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']

/** The actions of one turn, and how the turn ends. */
export type Turn = readonly [acts: string, end: 'flush' | 'sync' | 'settle']

/**
 * Runs a script. Each action is a symbol and a task ID: `+` schedules, `*` schedules a recurring task, `>` starts a
 * run, `.` completes, `!` fails, `?` retries, `=` toggles pause and `-` cancels.
 */
export async function carryOut(
  bed: StoreFixture,
  judge: StoreChecker,
  turns: readonly Turn[],
): Promise<void> {
  for (const [acts, end] of turns) {
    for (const [verb, id] of acts.split(' ').map(act => [act[0], act.slice(1)] as const)) {
      const [record] = await bed.run(bed.tasks.load([id]))
      if (verb === '+' || verb === '*') judge.create(id, record, { recurring: verb === '*' })
      else if (record === undefined) throw new Error(`${verb}${id}: there is no ${id}`)
      else if (verb === '>') judge.begin(record)
      else if (verb === '.') judge.outcome(record, 'completed')
      else if (verb === '!') judge.outcome(record, 'failed')
      else if (verb === '?') judge.outcome(record, 'retrying')
      else if (verb === '=') judge.pause(record)
      else if (verb === '-') judge.cancel(record)
    }
    judge.acknowledge()
    if (end === 'flush') bed.tasks.flush()
    else if (end === 'sync') await bed.drain()
    else await bed.settle()
  }
}

export const SCRIPTS: Record<string, readonly Turn[]> = {
  'changes that stay in the journal': [
    ['+a', 'sync'],
    ['>a +b', 'sync'],
    ['.a', 'sync'],
  ],
  'mostly short-lived tasks': [
    ['+a +b +c', 'sync'],
    ['>a >b >c', 'flush'],
    ['.a .b +d', 'sync'],
    ['.c >d', 'flush'],
    ['.d +e', 'settle'],
    ['>e', 'sync'],
  ],
  'changes during an index flush': [
    ['+a +b +c +d', 'sync'],
    ['=a +e +f', 'flush'],
    ['>b +g', 'flush'],
    ['.b >c', 'sync'],
    ['-a ?c', 'settle'],
    ['=d .c', 'settle'],
    ['+a +b', 'settle'],
  ],
  'indexed tasks finish': [
    ['+a +b *c *d +e +f', 'settle'],
    ['>a >b >c >d', 'settle'],
    ['.a .b', 'flush'],
    ['.c -d +h', 'settle'],
    ['+a >c', 'flush'],
    ['.c -e -f', 'settle'],
  ],
  'an indexed task is replaced and finishes': [
    ['+a', 'settle'],
    ['+a +b', 'flush'],
    ['+c +d =b =c', 'flush'],
    ['>a', 'flush'],
    ['.a =d =b', 'flush'],
    ['+e +f =e', 'settle'],
  ],
  'recurring tasks evict their oldest runs': [
    ['*a *b', 'sync'],
    ['>a >b', 'flush'],
    ['.a .b >a', 'settle'],
    ['!a >a', 'flush'],
    ['.a >a >b', 'flush'],
    ['.a !b', 'settle'],
    ['>a', 'flush'],
    ['.a -b', 'settle'],
    ['>a', 'sync'],
    ['.a', 'settle'],
  ],
  'trace 10: one ID is recreated repeatedly': [
    ['+a +b', 'sync'],
    ['>a', 'sync'],
    ['.a +b', 'settle'],
    ['+a =b', 'settle'],
    ['>a', 'flush'],
    ['!a', 'flush'],
    ['+a', 'settle'],
    ['-a +c +d', 'flush'],
    ['+a', 'flush'],
    ['>a', 'settle'],
    ['.a', 'settle'],
    ['+a', 'flush'],
  ],
  'trace 10: a dead task is recreated while its segment is flushed': [
    ['+b +a =a =a =a', 'flush'],
    ['>b', 'flush'],
    ['!b +b', 'flush'],
    ['=a', 'settle'],
  ],
  'trace 23: newer state over older segments': [
    ['+a +b', 'flush'],
    ['=a =b >a', 'flush'],
    ['=a ?a +c', 'flush'],
    ['=b =c =a', 'flush'],
    ['.a +c =b', 'flush'],
    ['=b =b', 'settle'],
    ['=c', 'settle'],
  ],
}

export function scriptNamed(name: string): readonly Turn[] {
  const script = SCRIPTS[name]
  if (script === undefined) throw new Error(`No script is named "${name}".`)
  return script
}
