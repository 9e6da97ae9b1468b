/**
 * Keeps LevelDB's native addon loaded for the life of the process.
 *
 * Node.js unloads an addon when the last thread that loaded it ends, but LevelDB's compaction thread never ends. That
 * thread would execute unmapped code after a node has closed, and each new copy of the addon would start another one.
 */

import { constants } from 'node:os'
import { dirname } from 'node:path'

/** `RTLD_NODELETE`, which `os.constants` lacks. It also protects a node that was created in a worker thread. */
const NO_UNLOAD_FLAGS: Partial<Record<NodeJS.Platform, number>> = { linux: 0x1000, darwin: 0x80 }

let isPinned = false

/** Call this in the application's thread, before the engine's thread opens a data directory. */
export function pinLevelAddon(): void {
  if (isPinned) return
  isPinned = true
  try {
    // An application's bundler must not follow these names, because it cannot bundle the addon.
    const { createRequire } = process.getBuiltinModule('node:module')
    const entry = createRequire(import.meta.url).resolve('classic-level')
    const file: string = createRequire(entry)('node-gyp-build').resolve(dirname(entry))
    process.dlopen(
      { exports: {} },
      file,
      constants.dlopen.RTLD_LAZY | (NO_UNLOAD_FLAGS[process.platform] ?? 0),
    )
  } catch {
    // The engine's thread fails to load the addon too, and reports the cause with its remedies (level-store.ts).
  }
}
