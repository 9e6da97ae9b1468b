/** Reads and changes the current route. */

import { useEffect, useState } from 'preact/hooks'
import { parseRoute, type Route } from './route.ts'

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

export function useRoute(): Route {
  const [firstHash] = useState(location.hash)
  const [route, setRoute] = useState(() => parseRoute(firstHash))
  useEffect(() => {
    const onHashChange = (): void => setRoute(parseRoute(location.hash))
    addEventListener('hashchange', onHashChange)
    // Effects run after the first paint, and the hash may have changed by then.
    if (location.hash !== firstHash) onHashChange()
    return () => removeEventListener('hashchange', onHashChange)
  }, [])
  return route
}
