/**
 * Reloads the dashboard when the node serves a newer version. The Content Security Policy lists the nodes that the
 * dashboard may call, so failing over to a new node needs a reload. So does an upgrade. The reload happens on
 * navigation or when the user is idle, and only while the serving node responds.
 */

import { useEffect, useRef } from 'preact/hooks'
import type { Route } from '../route.ts'
import { useMesh } from './mesh.ts'

const CHECK_INTERVAL_MS = 60_000
/**
 * The delay before the first check after a membership change. It doubles after each check. Nodes announce their APIs
 * within seconds.
 */
const FIRST_RECHECK_MS = 2000
const IDLE_BEFORE_RELOAD_MS = 60_000
const RELOADED_VERSION_KEY = 'carillon-loaded-for'
const ACTIVITY_EVENTS = ['pointerdown', 'keydown', 'wheel', 'touchmove'] as const
/** Matches the work that a reload would discard: a dialog, the task form, a selection or a focused input. */
const UNSAVED_WORK_SELECTOR = 'dialog, .making, .bulk, input:focus, textarea:focus'

export function useAutoReload({ view, id }: Route): void {
  const mesh = useMesh()
  const newer = useRef<string | undefined>(undefined)
  const lastActivityAt = useRef(0)
  useEffect(() => {
    let timer: ReturnType<typeof setTimeout> | undefined
    let pauseMs = CHECK_INTERVAL_MS
    const scheduleCheck = (ms: number): void => {
      pauseMs = Math.min(ms, CHECK_INTERVAL_MS)
      clearTimeout(timer)
      timer = setTimeout(() => void check(), pauseMs)
    }
    const check = async (): Promise<void> => {
      if (document.visibilityState === 'visible') {
        newer.current = await fetchNewerVersion()
        if (performance.now() - lastActivityAt.current > IDLE_BEFORE_RELOAD_MS) reloadIfSafe(newer.current)
      }
      scheduleCheck(2 * pauseMs)
    }
    const onActivity = (): void => {
      lastActivityAt.current = performance.now()
    }
    scheduleCheck(CHECK_INTERVAL_MS)
    for (const type of ACTIVITY_EVENTS) addEventListener(type, onActivity, { passive: true })
    const unsubscribe = mesh.listen(events => {
      if (events.some(({ type }) => type === 'member')) scheduleCheck(FIRST_RECHECK_MS)
    })
    return () => {
      clearTimeout(timer)
      for (const type of ACTIVITY_EVENTS) removeEventListener(type, onActivity)
      unsubscribe()
    }
  }, [mesh])
  useEffect(() => {
    // Check again, because the node may have stopped since the last check.
    if (newer.current !== undefined) void fetchNewerVersion().then(reloadIfSafe)
  }, [view, id])
}

/**
 * The version of the dashboard that this tab loaded, from the Server-Timing header. The version also changes when the
 * Content Security Policy changes. Undefined if the browser does not expose the header.
 */
const loadedVersion = (
  performance.getEntriesByType('navigation')[0] as PerformanceNavigationTiming | undefined
)?.serverTiming?.find(({ name }) => name === 'page')?.description

/** Returns the version that the node now serves, or undefined if it is unchanged or the node does not respond. */
async function fetchNewerVersion(): Promise<string | undefined> {
  try {
    const { ok, headers } = await fetch(location.pathname, { method: 'HEAD', cache: 'no-store' })
    const latest = /page;desc="([^"]+)"/.exec(headers.get('server-timing') ?? '')?.[1]
    return ok && loadedVersion !== undefined && latest !== loadedVersion ? latest : undefined
  } catch {
    return undefined
  }
}

function reloadIfSafe(version: string | undefined): void {
  // Do not reload twice in a row for one version, because nodes behind a load balancer may serve different versions.
  if (version === undefined || sessionStorage.getItem(RELOADED_VERSION_KEY) === version) return
  if (document.querySelector(UNSAVED_WORK_SELECTOR) !== null) return
  sessionStorage.setItem(RELOADED_VERSION_KEY, version)
  location.reload()
}
