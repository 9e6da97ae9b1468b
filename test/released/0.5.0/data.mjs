/** Opens the archives of version 0.5.0. */

import { checkData, LATER, SOON } from '../shared/data.mjs'
import { TOKEN } from '../shared/kit.mjs'
import { groupsAfterThaw, groupsBeforeDeploy } from '../shared/queue-groups.mjs'
import { hasOwnGroup, hasShortLines, hostOf, MAX_MEMORY } from '../shared/queues.mjs'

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
  // A failure group's ID is not stored, and has changed in 0.6.0.
  groupsBeforeDeploy: context =>
    groupsBeforeDeploy({ ...context, expected: { ...context.expected, failure: 'a06270a4a291' } }),
  backupsHaveSteps: false,
  // This version stored one large list of the killed mesh out of order.
  groupsAfterThaw: context =>
    groupsAfterThaw(
      context,
      context.kind === 'mesh' && context.end === 'killed' ? { unorderedLabel: 'fifo' } : {},
    ),
})
