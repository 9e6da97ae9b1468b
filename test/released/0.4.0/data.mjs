/** Opens the archives of version 0.4.0. */

import { checkData, LATER, SOON } from '../shared/data.mjs'

await checkData({
  script: import.meta.filename,
  cases: [
    ['one', 'closed', SOON, 'store'],
    ['one', 'killed', SOON, 'store'],
    ['encrypted', 'closed', SOON, 'store'],
    ['encrypted', 'killed', LATER, 'store'],
    ['mesh', 'closed', SOON, 'store'],
    ['mesh', 'killed', LATER, 'store'],
    ['postgres', 'closed', LATER, 'store'],
    ['postgres', 'killed', SOON, 'store'],
    ['mesh', 'closed', SOON, 'backup'],
    ['one', 'closed', SOON, 'export'],
  ],
})
