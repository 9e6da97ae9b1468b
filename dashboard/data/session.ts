/**
 * Stores the user's token in sessionStorage, which is cleared when the tab closes. Unlike a cookie, it is not shared
 * with other ports of the host. A new tab requests the token from open tabs of the same origin. Long-term storage is
 * left to the browser's password manager (see sign-in.tsx).
 */

const TOKEN_KEY = 'carillon-token'

const tabChannel = new BroadcastChannel(TOKEN_KEY)
tabChannel.onmessage = ({ data }: MessageEvent<unknown>) => {
  const token = sessionStorage.getItem(TOKEN_KEY)
  if (data === 'token?' && token !== null) tabChannel.postMessage({ token })
}

export function storedToken(): string | undefined {
  return sessionStorage.getItem(TOKEN_KEY) ?? undefined
}

export function storeToken(token: string): void {
  sessionStorage.setItem(TOKEN_KEY, token)
}

export function forgetToken(): void {
  sessionStorage.removeItem(TOKEN_KEY)
}

/** Resolves with undefined if no other tab shares a token within `waitMs`. */
export function requestTokenFromTabs(waitMs = 150): Promise<string | undefined> {
  const { promise, resolve } = Promise.withResolvers<string | undefined>()
  const onMessage = ({ data }: MessageEvent<unknown>): void => {
    const { token } = (data ?? {}) as { token?: unknown }
    if (typeof token === 'string') resolve(token)
  }
  tabChannel.addEventListener('message', onMessage)
  tabChannel.postMessage('token?')
  setTimeout(() => resolve(undefined), waitMs)
  return promise.finally(() => tabChannel.removeEventListener('message', onMessage))
}
