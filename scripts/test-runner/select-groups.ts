/** Prints the names of the groups that CI runs to stdout, and the decision for every group to stderr. */

import { GROUPS } from './groups.ts'
import { selectGroups } from './selection.ts'
import { ROOT } from './step.ts'

const selected = selectGroups(ROOT, process.env)
for (const { name } of GROUPS)
  console.error(`${name}: ${selected.has(name) ? `runs, because ${selected.get(name)}` : 'left out'}`)
console.log([...selected.keys()].join(' '))
