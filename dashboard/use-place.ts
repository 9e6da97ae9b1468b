/** Reads and changes the current route. */

import { useEffect, useState } from 'preact/hooks'
import { type Place, placeOf } from './place.ts'

/**
 * With `replaces`, the current history entry is replaced, so that Back does not step through each keystroke of a
 * search.
 */
export function goTo(href: string, replaces = false): void {
  if (!replaces) {
    location.hash = href
    return
  }
  history.replaceState(null, '', href)
  dispatchEvent(new HashChangeEvent('hashchange'))
}

export function usePlace(): Place {
  const [place, setPlace] = useState(() => placeOf(location.hash))
  useEffect(() => {
    const moved = (): void => setPlace(placeOf(location.hash))
    addEventListener('hashchange', moved)
    return () => removeEventListener('hashchange', moved)
  }, [])
  return place
}
