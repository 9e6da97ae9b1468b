/** Checks that the links in a Markdown page point to existing files and headings. */

import { dirname, posix } from 'node:path'
import { slugOf } from '../../site/contents.ts'

export interface Files {
  /** Whether a file or folder exists. The path is relative to the repository root. */
  exists(path: string): boolean
  /** The text of a page. */
  read(path: string): string
}

/** Returns one message for each broken relative link in the page. */
export function linkViolations(page: string, { exists, read }: Files): string[] {
  return linksOf(read(page)).flatMap(({ line, target }) => {
    const [file = '', anchor] = target.split('#')
    const path = file === '' ? page : posix.join(dirname(page), file)
    const where = `${page}:${line} leads to ${target}`
    if (path.startsWith('..') || !exists(path)) return [`${where}: there is no ${path}`]
    if (anchor === undefined) return []
    if (!path.endsWith('.md')) return [`${where}: ${path} has no headings`]
    return anchorsOf(read(path)).has(anchor) ? [] : [`${where}: ${path} has no such heading`]
  })
}

/** Returns the relative links outside code spans and code blocks. */
function linksOf(markdown: string): Array<{ readonly line: number; readonly target: string }> {
  return proseOf(markdown).flatMap((text, i) =>
    [...text.replace(/`[^`]*`/g, '``').matchAll(/\]\(([^()\s]+)\)/g)]
      .map(([, target = '']) => ({ line: i + 1, target }))
      .filter(({ target }) => !/^[a-z]+:/.test(target)),
  )
}

/** The anchors of a page's headings, as GitHub makes them. */
export function anchorsOf(markdown: string): Set<string> {
  const anchors = new Set<string>()
  for (const text of proseOf(markdown)) {
    const heading = /^#{1,6} +(.+?) *$/.exec(text)?.[1]
    if (heading === undefined) continue
    const shown = heading.replace(/\[([^\]]*)\]\([^)]*\)/g, '$1')
    const anchor = slugOf(shown)
    let unique = anchor
    for (let i = 1; anchors.has(unique); i++) unique = `${anchor}-${i}`
    anchors.add(unique)
  }
  return anchors
}

/** Returns the page's lines, with code blocks blanked. */
function proseOf(markdown: string): string[] {
  let isCode = false
  return markdown.split('\n').map(line => {
    const isFence = line.startsWith('```')
    if (isFence) isCode = !isCode
    return isFence || isCode ? '' : line
  })
}
