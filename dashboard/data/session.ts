/**
 * Stores the user's token in sessionStorage, which is cleared when the tab closes. Unlike a cookie, it is not shared
 * with other ports of the host. A new tab requests the token from open tabs of the same dashboard. Long-term storage is
 * left to the browser's password manager (see sign-in.tsx).
 *
 * Invariant: a tab uses or shares a token only while the token's sign-in is the browser's current sign-in. localStorage
 * holds the ID of that sign-in, which is not secret. A tab that slept through a sign-out therefore learns of it too.
 * Tested by test/dashboard/editing.ts.
 */

import { BASE_URL } from './served.ts'

const KEY = `carillon-session ${BASE_URL}`

interface Session {
  readonly id: string
  readonly token: string
}

const tabChannel = new BroadcastChannel(KEY)
tabChannel.onmessage = ({ data }: MessageEvent<unknown>) => {
  const session = storedSession()
  if (data === 'token?' && session !== undefined) tabChannel.postMessage(session)
}

function ifCurrent(session: Partial<Session> | null): Session | undefined {
  return session?.id === localStorage.getItem(KEY) ? (session as Session) : undefined
}

function storedSession(): Session | undefined {
  const session = ifCurrent(JSON.parse(sessionStorage.getItem(KEY) ?? 'null'))
  if (session === undefined) sessionStorage.removeItem(KEY)
  return session
}

export function storedToken(): string | undefined {
  return storedSession()?.token
}

/** Also ends an earlier sign-in in the other tabs. */
export function startSession(token: string): void {
  const id = crypto.getRandomValues(new Uint32Array(2)).join('-')
  localStorage.setItem(KEY, id)
  sessionStorage.setItem(KEY, JSON.stringify({ id, token }))
}

/** Signs out every tab. */
export function endSession(): void {
  if (storedSession() !== undefined) localStorage.removeItem(KEY)
  sessionStorage.removeItem(KEY)
}

/** Calls `listener` if another tab has ended this tab's sign-in. Returns a function that unsubscribes. */
export function onSessionEnd(listener: () => void): () => void {
  const check = (): void => {
    if (storedSession() === undefined) listener()
  }
  // A page in the back/forward cache receives no `storage` event.
  const types = ['storage', 'pageshow']
  for (const type of types) addEventListener(type, check)
  check()
  return () => {
    for (const type of types) removeEventListener(type, check)
  }
}

/** Joins the sign-in of another tab. Resolves with undefined if no tab shares its token within `waitMs`. */
export function requestTokenFromTabs(waitMs = 150): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>()
  const onMessage = ({ data }: MessageEvent<Partial<Session> | null>): void => {
    if (ifCurrent(data) === undefined) return
    sessionStorage.setItem(KEY, JSON.stringify(data))
    resolve(data?.token)
  }
  tabChannel.addEventListener('message', onMessage)
  tabChannel.postMessage('token?')
  setTimeout(() => resolve(undefined), waitMs)
  return promise.finally(() => tabChannel.removeEventListener('message', onMessage))
}
