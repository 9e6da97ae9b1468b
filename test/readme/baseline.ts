/**
 * The manual of version 0.6.1, whose programs must keep working. The tests in this folder run its pages like the current
 * pages. They omit a page whose programs are unchanged, because the current page already runs those programs.
 */

import { execFileSync } from 'node:child_process'
import { globSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { NOTICE } from '../../site/reference/markdown.ts'
import { isPosix } from '../support/platform.ts'
import { filesOf } from '../terminal/transcript.ts'
import { allBlocksOf } from './blocks.ts'
import { textOf, WRITTEN_PAGES } from './pages.ts'

export interface Page {
  /** The path in the repository or in the package. */
  readonly path: string
  /** The path, preceded by the version for a page of the baseline. */
  readonly page: string
  readonly text: string
}

/** The only edits that a program of the baseline may need. The changelog must give each of them. */
export const UPGRADE_STEPS: ReadonlyArray<readonly [before: string, after: string]> = [
  ['node.page(', 'node.dashboard('],
  ['node.closePages(', 'node.closeDashboard('],
  ['asItIs', 'ignoreStepChanges'],
]

export const CURRENT_PAGES: readonly Page[] = WRITTEN_PAGES.map(path => ({
  path,
  page: path,
  text: textOf(path),
}))
export const BASELINE_PAGES: readonly Page[] = isPosix ? readBaseline() : []
/** The pages whose programs are tested. */
export const TESTED_PAGES: readonly Page[] = [
  ...CURRENT_PAGES,
  ...changedPages(BASELINE_PAGES, CURRENT_PAGES),
]

/** Returns the old pages whose programs or files no current page with the same path has. */
export function changedPages(old: readonly Page[], current: readonly Page[]): Page[] {
  const codeOf = ({ path, text }: Page): string =>
    JSON.stringify([
      path,
      allBlocksOf(text).map(({ code }) => code),
      filesOf(text).map(each => [each.name, each.text]),
    ])
  const unchanged = new Set(current.map(codeOf))
  return old.filter(page => !unchanged.has(codeOf(page)))
}

function readBaseline(): Page[] {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-manual-'))
  try {
    const archive = join(import.meta.dirname, '../released/0.6.1/package.tgz')
    execFileSync('tar', ['-xzf', archive, '-C', folder, 'package/README.md', 'package/docs'])
    const cwd = join(folder, 'package')
    return globSync('**/*.md', { cwd })
      .map(path => ({ path, page: `0.6.1/${path}`, text: upgraded(readFileSync(join(cwd, path), 'utf8')) }))
      .filter(({ text }) => !text.includes(NOTICE))
  } finally {
    rmSync(folder, { recursive: true, force: true })
  }
}

function upgraded(text: string): string {
  return UPGRADE_STEPS.reduce((result, [before, after]) => result.replaceAll(before, after), text)
}
