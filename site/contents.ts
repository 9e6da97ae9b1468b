/** Reads the table of contents from docs/README.md. The sidebar has no list of its own. */

import { posix } from 'node:path'

export interface Entry {
  readonly title: string
  /** Path relative to docs/. A section has no page. */
  readonly page?: string
  readonly children: Entry[]
}

type Read = (page: string) => string

/** The package omits the internals, so docs/README.md cannot link to them. They have their own index. */
export function contentsOf(read: Read): Entry[] {
  const page = 'internals/README.md'
  return [...entriesOf(read, 'README.md'), { title: 'Internals', page, children: entriesOf(read, page) }]
}

/**
 * Each `##` heading is a section, and each list item that starts with a link is a page.
 * If that page is a README, its own list becomes the entry's children.
 */
function entriesOf(read: Read, index: string): Entry[] {
  const entries: Entry[] = []
  let section = entries
  const lines = read(index).matchAll(/^(?:## (.+)|- \[(.+?)\]\(([\w/-]+\.md)\))/gm)
  for (const [, heading, title = '', target = ''] of lines) {
    if (heading === undefined) {
      const page = posix.join(posix.dirname(index), target)
      section.push({ title, page, children: target.endsWith('/README.md') ? entriesOf(read, page) : [] })
    } else {
      section = []
      entries.push({ title: heading, children: section })
    }
  }
  return entries.filter(({ page, children }) => page !== undefined || children.length > 0)
}

export function pagesOf(entries: readonly Entry[]): string[] {
  return entries.flatMap(({ page, children }) => [
    ...(page === undefined ? [] : [page]),
    ...pagesOf(children),
  ])
}

/** The anchor that GitHub gives a heading. The site uses the same anchors, so a link works in both places. */
export function slugOf(heading: string): string {
  return heading
    .trim()
    .toLowerCase()
    .replace(/[^\p{L}\p{N}\s_-]/gu, '')
    .replaceAll(' ', '-')
}
