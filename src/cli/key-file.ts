/** Reads the file of `--encryption-keys`. */

import { parseKeys } from '../api/options/environment.ts'
import type { CommandContext } from './context.ts'

/** Returns undefined without the flag. */
export async function readKeyFile(
  context: CommandContext,
): Promise<ReturnType<typeof parseKeys> | undefined> {
  const path = context.flags.text('--encryption-keys')
  if (path === undefined) return undefined
  const text = await context.read(path, 'the key file')
  // Remove comment lines from the key file, because a long comment would be accepted as a key. A real key may also
  // start with `#`, so only lines that contain a space count as comments.
  return parseKeys(text.replace(/^\s*#.*[ \t]\S.*$/gm, ''), path)
}
