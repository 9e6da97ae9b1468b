/** Where the page was served, and how one signs in there. */

import type { SignInKind } from '../src/http/contract.ts'

export const SIGN_IN = (document.documentElement.dataset.signIn ?? 'file') as SignInKind

/** Within an app all calls go to the app's address, whichever instance answers there. */
export const IS_IN_APP = SIGN_IN === 'app' || SIGN_IN === 'mounted'

/** The API is below the page, which an app or a proxy may serve under a path. */
export const BASE = location.origin + location.pathname.replace(/\/+$/, '')
