/** Opens the archives of version 0.3.0. */

import { checkData, LATER, SOON } from '../shared/data.mjs'

await checkData({
  script: import.meta.filename,
  cases: [
    ['one', 'closed', SOON, 'store'],
    ['one', 'killed', SOON, 'store'],
    ['one', 'killed', LATER, 'store'],
    ['mesh', 'closed', SOON, 'store'],
    ['mesh', 'killed', LATER, 'store'],
    ['mesh', 'closed', SOON, 'backup'],
    ['one', 'closed', SOON, 'export'],
  ],
  extension: 'tgz',
  isEncrypted: (kind, end) => kind === 'one' && end === 'killed',
  hasAdditions: false,
  sourcesWithWhen: ['store'],
  interrupted: 'cut',
})
