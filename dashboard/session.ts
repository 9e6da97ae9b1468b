/**
 * The token of who looks at the page. It is in the session storage: no other origin has that, not even another port of the host as with
 * cookies, and it ends with the tab. Further tabs of this origin get it from those that are open. To remember it longer is the work of
 * the browser's password manager, which the form of sign-in.tsx suits.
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

/** Undefined: no other tab has one. */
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
