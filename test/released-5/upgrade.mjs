/** The rolling upgrade of `released/upgrade.mjs`, starting from the package of commit 9df03690. */

import { join } from 'node:path'

process.env.UPGRADE_FROM = join(import.meta.dirname, 'data', 'package.tgz')
process.env.UPGRADE_ROLLING = 'true'
await import('../released/upgrade.mjs')
