/** The filter controls of a list. Their values are stored in the URL. */

import type { ComponentChildren, JSX } from 'preact'
import { useEffect, useState } from 'preact/hooks'
import { SEARCH_TEXT_LENGTH_MAX } from '../../src/model/task/options/content-filter.ts'
import { hrefOf, type Route } from '../route.ts'
import { goTo } from '../use-route.ts'

/**
 * Stores a filter value in the URL. The state filter adds a browser history entry. Text filters replace the current
 * entry, so that Back does not step through keystrokes.
 */
export function setFilter({ view, query }: Route, field: string, value: string): void {
  goTo(hrefOf(view, undefined, { ...query, [field]: value }), field !== 'state')
}

/** Renders the state, handler and tag filters. `children` appear before them and `behind` after them. */
export function Filters({
  place,
  title,
  states,
  children,
  behind,
}: {
  place: Route
  /** The label of the state selector. */
  title: string
  states: readonly string[]
  children?: ComponentChildren
  behind?: ComponentChildren
}): JSX.Element {
  const { state = '', name = '', tag = '' } = place.query
  return (
    <search>
      <form class="filters" onSubmit={event => event.preventDefault()}>
        {children}
        <label>
          {title}
          <select value={state} onChange={event => setFilter(place, 'state', event.currentTarget.value)}>
            <option value="">all</option>
            {states.map(each => (
              <option key={each} value={each}>
                {each}
              </option>
            ))}
          </select>
        </label>
        <label>
          Handler
          <input
            value={name}
            onInput={event => setFilter(place, 'name', event.currentTarget.value.trim())}
            placeholder="exact name"
          />
        </label>
        <label>
          Tag
          <input value={tag} onInput={event => setFilter(place, 'tag', event.currentTarget.value)} />
        </label>
        {behind}
      </form>
    </search>
  )
}

const TYPING_PAUSE_MS = 250

/** Returns the search text once the user pauses, because each search makes every node scan its data. */
export function useSearchText({ query }: Route): string {
  const typed = query.q?.trim() ?? ''
  const [text, setText] = useState(typed)
  useEffect(() => {
    const timer = setTimeout(() => setText(typed), TYPING_PAUSE_MS)
    return () => clearTimeout(timer)
  }, [typed])
  return text
}

export function SearchBox({ place, label }: { place: Route; label: string }): JSX.Element {
  return (
    <label class="long">
      {label}
      <input
        id="find"
        type="search"
        maxLength={SEARCH_TEXT_LENGTH_MAX}
        value={place.query.q ?? ''}
        onInput={event => setFilter(place, 'q', event.currentTarget.value)}
        placeholder="Press / to search"
      />
    </label>
  )
}
