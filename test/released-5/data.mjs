/** Opens the archives of version 0.5.0. */

import { checkData, LATER, SOON } from '../released/shared/data.mjs'
import { TOKEN } from '../released/shared/kit.mjs'
import { hasOwnGroup, hasShortLines, hostOf, MAX_MEMORY } from './data/queues.mjs'
import { groupsAfterThaw, groupsBeforeDeploy } from './queue-groups.mjs'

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
  groupsBeforeDeploy,
  groupsAfterThaw,
})
