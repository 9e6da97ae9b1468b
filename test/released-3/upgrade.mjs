/** The rolling upgrade of `released/upgrade.mjs`, starting from the package of commit c2b3e37e. */

import { join } from 'node:path'

process.env.UPGRADE_FROM = join(import.meta.dirname, 'data', 'package.tgz')
await import('../released/upgrade.mjs')
