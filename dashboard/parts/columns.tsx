/** The header of a task or run table. Small screens show the rows as text, without a header. */

import type { ComponentChildren, JSX } from 'preact'

export interface Column {
  readonly title: string
  /** The CSS class, which the column's cells use too. */
  readonly class: string
}

/** `children` are extra header cells that precede the columns. */
export function TableHead({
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
