/** Facts about how the dashboard is served: its base URL and its sign-in method. */

import type { SignInKind } from '../../src/http/contract.ts'

export const SIGN_IN_METHOD = (document.documentElement.dataset.signIn ?? 'file') as SignInKind

/** True if the dashboard is mounted in an application. All calls then go to the application's URL. */
export const IS_MOUNTED_IN_APP = SIGN_IN_METHOD === 'app' || SIGN_IN_METHOD === 'mounted'

/** The API's base URL is the dashboard's own URL, including any path prefix from an application or proxy. */
export const BASE_URL = location.origin + location.pathname.replace(/\/+$/, '')
