/**
 * Hooks and components that all views share: element width, the clock, error banners, notifications and action buttons.
 */

import { type ComponentChildren, createContext, type JSX, type RefObject } from 'preact'
import { useContext, useEffect, useRef, useState } from 'preact/hooks'
import type { Role } from '../../src/api/contracts/access.ts'
import type { CarillonError } from '../../src/errors.ts'
import { errorOf, isConnectivityError, useDisconnectedSince } from '../data/mesh.ts'
import { useHasRole } from '../data/role.tsx'

/** Tracks an element's width. The width is 0 until the first measurement. */
export function useWidth<E extends Element>(): [RefObject<E | null>, number] {
  const element = useRef<E>(null)
  const [width, setWidth] = useState(0)
  useEffect(() => {
    if (element.current === null) return undefined
    const observer = new ResizeObserver(([entry]) => setWidth(Math.floor(entry?.contentRect.width ?? 0)))
    observer.observe(element.current)
    return () => observer.disconnect()
  }, [])
  return [element, width]
}

/**
 * Returns the current time and re-renders periodically. The clock stops during an outage, so that relative times match
 * the last known data.
 */
export function useNow(everyMs = 1000): number {
  const disconnectedSince = useDisconnectedSince()
  const [now, setNow] = useState(() => Date.now())
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), everyMs)
    return () => clearInterval(timer)
  }, [everyMs])
  return disconnectedSince ?? now
}

/** The placeholder for a view that has no data yet. */
export function Loading({ error }: { error: CarillonError | undefined }): JSX.Element | null {
  if (error !== undefined) return null
  return (
    <p class="soft nothing" role="status">
      Loading…
    </p>
  )
}

export function ErrorBanner({
  error,
  at,
  again,
}: {
  error: CarillonError | undefined
  /** The time at which the displayed data was loaded. Undefined if the view has no data. */
  at?: number | undefined
  again: () => void
}): JSX.Element | null {
  const isDisconnected = useDisconnectedSince() !== undefined
  // If stale data is displayed, the layout's banner already reports the outage.
  if (error === undefined || (isDisconnected && at !== undefined && error.code === 'UNREACHABLE')) return null
  return (
    <div class="trouble" role="alert">
      <p>
        <b>
          {error.code === 'UNREACHABLE'
            ? 'The node did not answer this request.'
            : isConnectivityError(error)
              ? 'The mesh is not responding.'
              : 'The request failed.'}
        </b>{' '}
        {error.message}
      </p>
      <button type="button" onClick={again}>
        Try again
      </button>
    </div>
  )
}

/** Shows a notification at the bottom of the screen. */
export type Notify = (text: string, isBad?: boolean) => void

const NotifyContext = createContext<Notify>(() => {})

export function useNotify(): Notify {
  return useContext(NotifyContext)
}

const NOTIFICATION_MS = 6000

export function NotificationProvider({ children }: { children: ComponentChildren }): JSX.Element {
  const [notification, setNotification] = useState<{ text: string; isBad: boolean } | undefined>()
  const timer = useRef<ReturnType<typeof setTimeout> | undefined>(undefined)
  const notify = useRef<Notify>((text, isBad = false) => {
    clearTimeout(timer.current)
    setNotification({ text, isBad })
    timer.current = setTimeout(() => setNotification(undefined), NOTIFICATION_MS)
  })
  return (
    <NotifyContext.Provider value={notify.current}>
      {children}
      <div class="said" role="status">
        {notification !== undefined && <p class={notification.isBad ? 'bad' : ''}>{notification.text}</p>}
      </div>
    </NotifyContext.Provider>
  )
}

/**
 * A button that makes an API call and ignores clicks until the call finishes. It is hidden if the user lacks the
 * required role.
 */
export function CallButton({
  needs,
  call,
  done,
  then,
  class: className = '',
  children,
}: {
  needs: Role
  call: () => Promise<unknown>
  /** The notification to show after the call succeeds. */
  done: string
  then?: (() => void) | undefined
  class?: string
  children: ComponentChildren
}): JSX.Element | null {
  const notify = useNotify()
  const isAllowed = useHasRole(needs)
  const [isBusy, setBusy] = useState(false)
  const clicked = async (): Promise<void> => {
    if (isBusy) return
    setBusy(true)
    try {
      await call()
      notify(done)
      then?.()
    } catch (error) {
      notify(errorOf(error).message, true)
    }
    setBusy(false)
  }
  if (!isAllowed) return null
  return (
    <button type="button" class={className} aria-busy={isBusy} onClick={() => void clicked()}>
      {children}
    </button>
  )
}
