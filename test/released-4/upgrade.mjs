/** The rejection and the all-stopped upgrade of `released/upgrade.mjs`, with the package of commit 50a354f3. */

import { join } from 'node:path'

process.env.UPGRADE_FROM = join(import.meta.dirname, 'data', 'package.tgz')
await import('../released/upgrade.mjs')
