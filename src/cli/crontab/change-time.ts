/** Estimates when a crontab was installed on this host. Deployment tools preserve or reset mtime, but cannot set ctime. */

import { lstatSync, readlinkSync, realpathSync, statSync } from 'node:fs'
import { dirname, resolve } from 'node:path'

/** Returns the latest ctime of the file and of the symlinks that lead to it, or infinity if that time is unknown. */
export function changeTimeOf(file: string): number {
  try {
    const stats = file === '-' ? undefined : statSync(file)
    if (stats?.isFile() !== true) return Number.POSITIVE_INFINITY
    let latest = stats.ctimeMs
    const paths = new Set([resolve(file)])
    for (const path of paths) {
      paths.add(dirname(path))
      const entry = lstatSync(path)
      if (!entry.isSymbolicLink()) continue
      latest = Math.max(latest, entry.ctimeMs)
      paths.add(resolve(realpathSync(dirname(path)), readlinkSync(path)))
    }
    return latest
  } catch {
    return Number.POSITIVE_INFINITY
  }
}
