/**
 * Stores the user's token in sessionStorage, which is cleared when the tab closes. Unlike a cookie, it is not shared
 * with other ports of the host. A new tab requests the token from open tabs of the same origin. Long-term storage is
 * left to the browser's password manager (see sign-in.tsx).
 */

const NAME = 'carillon-token'

const others = new BroadcastChannel(NAME)
others.onmessage = ({ data }: MessageEvent<unknown>) => {
  const token = sessionStorage.getItem(NAME)
  if (data === 'token?' && token !== null) others.postMessage({ token })
}

export function tokenOfTab(): string | undefined {
  return sessionStorage.getItem(NAME) ?? undefined
}

export function keepToken(token: string): void {
  sessionStorage.setItem(NAME, token)
}

export function forgetToken(): void {
  sessionStorage.removeItem(NAME)
}

/** Resolves with undefined if no other tab shares a token within `waitMs`. */
export function tokenOfOthers(waitMs = 150): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>()
  const heard = ({ data }: MessageEvent<unknown>): void => {
    const { token } = (data ?? {}) as { token?: unknown }
    if (typeof token === 'string') resolve(token)
  }
  others.addEventListener('message', heard)
  others.postMessage('token?')
  setTimeout(() => resolve(undefined), waitMs)
  return promise.finally(() => others.removeEventListener('message', heard))
}
