/** Opens the archives of version 0.6.1. */

import { checkData, LATER, SOON } from '../shared/data.mjs'
import { TOKEN } from '../shared/kit.mjs'
import { groupsAfterThaw, groupsBeforeDeploy } from '../shared/queue-groups.mjs'
import { hasShortLines, hostOf, MAX_MEMORY } from '../shared/queues.mjs'
import { additionGroups, hasOwnGroup } from './data/additions.mjs'

/** The closing mesh woke its two blocked runs after expected.json was written. Version 0.6.1 reads the same time. */
function recordWakeUp({ tasks, runs }) {
  for (const id of ['held', 'held:as-it-is'])
    for (const run of [tasks[id].open[0], runs[id][0]]) run.wakeAt = 1_799_424_354_940.727
}

await checkData({
  script: import.meta.filename,
  cases: [
    ['one', 'closed', SOON, 'store'],
    ['one', 'killed', SOON, 'store'],
    ['encrypted', 'closed', SOON, 'store'],
    ['encrypted', 'killed', LATER, 'store'],
    ['mesh', 'closed', SOON, 'store'],
    ['mesh', 'closed', SOON, 'backup'],
    ['mesh', 'killed', LATER, 'store'],
    ['postgres', 'closed', LATER, 'store'],
    ['postgres', 'killed', SOON, 'store'],
    ['one', 'closed', SOON, 'export'],
  ],
  // The stored request IDs expire after a minute.
  soonMs: 1000,
  hasShortLines,
  nodeOptions: (i, kind) => ({
    ...{ maxMemory: MAX_MEMORY, nodeName: hostOf(i) },
    // A group makes a backup of this node.
    ...(kind === 'one' && { http: { listen: '127.0.0.1:0', token: TOKEN } }),
  }),
  postgresOptions: { sql: true },
  hasOwnGroup,
  groupsBeforeDeploy: context => {
    if (context.kind === 'mesh' && context.end === 'closed' && context.source === 'store')
      recordWakeUp(context.expected.answers)
    groupsBeforeDeploy(context)
  },
  groupsAfterThaw: context => {
    groupsAfterThaw(context)
    additionGroups(context)
  },
})
