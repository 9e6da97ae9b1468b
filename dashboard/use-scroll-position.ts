/** Opens each view at its top, and restores the scroll position after Back. */

import { useEffect } from 'preact/hooks'
import type { Route } from './route.ts'

/** How long a view may take to load enough rows for its old position. */
const RESTORE_MS_MAX = 5000
const USER_EVENTS = ['wheel', 'pointerdown', 'keydown'] as const

export function useScrollPosition({ view, id }: Route): void {
  useEffect(() => {
    // The browser would restore the position before the view has its data.
    history.scrollRestoration = 'manual'
    const remember = ({ target }: MouseEvent): void => {
      if ((target as Element).closest('a') !== null) history.replaceState({ scrollY }, '')
    }
    addEventListener('click', remember, { capture: true })
    return () => removeEventListener('click', remember, { capture: true })
  }, [])
  useEffect(() => {
    const top = (history.state as { scrollY?: number } | null)?.scrollY ?? 0
    const ended = new AbortController()
    const signal = AbortSignal.any([ended.signal, AbortSignal.timeout(RESTORE_MS_MAX)])
    for (const type of USER_EVENTS) addEventListener(type, () => ended.abort(), { signal, passive: true })
    const scroll = (): void => {
      if (signal.aborted) return
      scrollTo(0, top)
      if (scrollY < top - 1) requestAnimationFrame(scroll)
    }
    scroll()
    return () => ended.abort()
  }, [view, id])
}
