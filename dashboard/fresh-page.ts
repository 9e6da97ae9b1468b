/**
 * A page that is out of date is loaded anew. Its policy names the nodes that it may call, so it could not go on with one that has joined
 * since; and after an update its script is that of an earlier version. That happens when the view changes, which draws all anew anyway, or
 * when nobody has touched the page for a while, and only while the node that served it answers.
 */

import { useEffect, useRef } from 'preact/hooks'
import { useMesh } from './mesh.ts'
import type { Place } from './place.ts'

const LOOK_MS = 60_000
/** Once nodes have come or gone it looks so soon, and then ever later: they tell of their APIs within seconds. */
const SOON_MS = 2000
const IDLE_MS = 60_000
const LOADED_FOR = 'carillon-loaded-for'
const TOUCHES = ['pointerdown', 'keydown', 'wheel', 'touchmove'] as const
/** What somebody would lose: a dialog, the form of a task, picked tasks, a field that is written in. */
const AT_WORK = 'dialog, .making, .bulk, input:focus, textarea:focus'

export function useFreshPage({ view, id }: Place): void {
  const mesh = useMesh()
  const newer = useRef<string | undefined>(undefined)
  const touchedAt = useRef(0)
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined
    let pauseMs = LOOK_MS
    const later = (ms: number): void => {
      pauseMs = Math.min(ms, LOOK_MS)
      clearTimeout(timer)
      timer = setTimeout(() => void look(), pauseMs)
    }
    const look = async (): Promise<void> => {
      if (document.visibilityState === 'visible') {
        newer.current = await newerVersion()
        if (performance.now() - touchedAt.current > IDLE_MS) loadAnew(newer.current)
      }
      later(2 * pauseMs)
    }
    const touched = (): void => {
      touchedAt.current = performance.now()
    }
    later(LOOK_MS)
    for (const type of TOUCHES) addEventListener(type, touched, { passive: true })
    const deaf = mesh.listen(events => {
      if (events.some(({ type }) => type === 'member')) later(SOON_MS)
    })
    return () => {
      clearTimeout(timer)
      for (const type of TOUCHES) removeEventListener(type, touched)
      deaf()
    }
  }, [mesh])
  useEffect(() => {
    // The node may have gone since it was asked.
    if (newer.current !== undefined) void newerVersion().then(loadAnew)
  }, [view, id])
}

/** The version of this page, its policy included; undefined: the browser does not tell. */
const own = (
  performance.getEntriesByType('navigation')[0] as PerformanceNavigationTiming | undefined
)?.serverTiming?.find(({ name }) => name === 'page')?.description

/** What the node serves now; undefined: the same, or it does not answer. */
async function newerVersion(): Promise<string | undefined> {
  try {
    const { ok, headers } = await fetch(location.pathname, { method: 'HEAD', cache: 'no-store' })
    const latest = /page;desc="([^"]+)"/.exec(headers.get('server-timing') ?? '')?.[1]
    return ok && own !== undefined && latest !== own ? latest : undefined
  } catch {
    return undefined
  }
}

function loadAnew(version: string | undefined): void {
  // Behind one address there may be nodes with different pages: none is loaded for the same version twice.
  if (version === undefined || sessionStorage.getItem(LOADED_FOR) === version) return
  if (document.querySelector(AT_WORK) !== null) return
  sessionStorage.setItem(LOADED_FOR, version)
  location.reload()
}
