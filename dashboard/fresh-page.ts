/**
 * Reloads the dashboard when the node serves a newer version. The Content Security Policy lists the nodes that the
 * dashboard may call, so failing over to a new node needs a reload. So does an upgrade. The reload happens on
 * navigation or when the user is idle, and only while the serving node responds.
 */

import { useEffect, useRef } from 'preact/hooks'
import { useMesh } from './mesh.ts'
import type { Place } from './place.ts'

const LOOK_MS = 60_000
/**
 * The delay before the first check after a membership change. It doubles after each check. Nodes announce their APIs
 * within seconds.
 */
const SOON_MS = 2000
const IDLE_MS = 60_000
const LOADED_FOR = 'carillon-loaded-for'
const TOUCHES = ['pointerdown', 'keydown', 'wheel', 'touchmove'] as const
/** Matches the work that a reload would discard: a dialog, the task form, a selection or a focused input. */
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
    // Check again, because the node may have stopped since the last check.
    if (newer.current !== undefined) void newerVersion().then(loadAnew)
  }, [view, id])
}

/**
 * The version of the loaded page, which covers its security policy. Undefined if the browser does not expose
 * Server-Timing.
 */
const own = (
  performance.getEntriesByType('navigation')[0] as PerformanceNavigationTiming | undefined
)?.serverTiming?.find(({ name }) => name === 'page')?.description

/** Returns the version that the node now serves, or undefined if it is unchanged or the node does not respond. */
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
  // Do not reload twice in a row for one version, because nodes behind a load balancer may serve different versions.
  if (version === undefined || sessionStorage.getItem(LOADED_FOR) === version) return
  if (document.querySelector(AT_WORK) !== null) return
  sessionStorage.setItem(LOADED_FOR, version)
  location.reload()
}
