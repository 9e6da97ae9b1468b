/** Lists the documentation pages whose programs, terminal sessions and links are tested. */

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { NOTICE } from '../../site/reference/markdown.ts'
import { filesUnder, ROOT } from '../architecture/source.ts'

/** The committed pages under docs/. Building the site adds the API reference, and checks its links. */
export const MANUAL: readonly string[] = filesUnder('docs', '.md').filter(
  page => !page.startsWith('docs/reference/api/'),
)

/** Paths relative to the repository root. */
export const PAGES: readonly string[] = ['README.md', 'CHANGELOG.md', 'CONTRIBUTING.md', ...MANUAL]

/** Excludes the generated reference, whose examples are fragments from doc comments and help texts. */
export const WRITTEN_PAGES: readonly string[] = PAGES.filter(page => !textOf(page).includes(NOTICE))

export function textOf(page: string): string {
  return readFileSync(join(ROOT, page), 'utf8')
}
