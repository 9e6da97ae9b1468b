/** Lists the documentation pages whose programs, terminal sessions and links are tested. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { NOTICE } from '../../site/reference/markdown.ts'
import { filesUnder, ROOT } from '../architecture/source.ts'

/** Paths relative to the repository root. */
export const PAGES: readonly string[] = ['README.md', 'CONTRIBUTING.md', ...filesUnder('docs', '.md')]

/** Excludes the generated reference, whose examples are fragments from doc comments and help texts. */
export const WRITTEN_PAGES: readonly string[] = PAGES.filter(page => !textOf(page).includes(NOTICE))

export function textOf(page: string): string {
  return readFileSync(join(ROOT, page), 'utf8')
}
