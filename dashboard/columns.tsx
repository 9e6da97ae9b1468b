/** The head of a list of tasks or runs. On a small screen its rows are lines of text, and have none. */

import type { ComponentChildren, JSX } from 'preact'

export interface Column {
  readonly title: string
  /** The style of its cells, too. */
  readonly class: string
}

/** `children`: cells before the columns. */
export function Head({
  columns,
  children,
}: {
  columns: readonly Column[]
  children?: ComponentChildren
}): JSX.Element {
  return (
    <thead>
      <tr>
        {children}
        {columns.map(({ title, class: className }) => (
          <th key={title} scope="col" class={className}>
            {title}
          </th>
        ))}
      </tr>
    </thead>
  )
}
