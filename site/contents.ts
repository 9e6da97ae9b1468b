/** Reads the table of contents from docs/README.md, which is the only list of pages. */

import { posix } from 'node:path'

export interface Entry {
  readonly title: string
  /** Path relative to docs/. A section has no page. */
  readonly page?: string
  readonly children: Entry[]
}

/**
 * Each `##` heading is a section, and each list item that starts with a link is a page.
 * If that page is a README, its own list becomes the entry's children.
 */
export function contentsOf(read: (page: string) => string, index = 'README.md'): Entry[] {
  const entries: Entry[] = []
  let section = entries
  const lines = read(index).matchAll(/^(?:## (.+)|- \[(.+?)\]\(([\w/-]+\.md)\))/gm)
  for (const [, heading, title = '', target = ''] of lines) {
    if (heading === undefined) {
      const page = posix.join(posix.dirname(index), target)
      section.push({ title, page, children: target.endsWith('/README.md') ? contentsOf(read, page) : [] })
    } else {
      section = []
      entries.push({ title: heading, children: section })
    }
  }
  return entries.filter(({ page, children }) => page !== undefined || children.length > 0)
}

export function pagesOf(entries: readonly Entry[]): string[] {
  return entries.flatMap(({ page, children }) => [...(page === undefined ? [] : [page]), ...pagesOf(children)])
}

/** The anchor that GitHub gives a heading. The site uses the same anchors, so a link works in both places. */
export function slugOf(heading: string): string {
  return heading.trim().toLowerCase().replace(/[^\p{L}\p{N}\s_-]/gu, '').replaceAll(' ', '-')
}
