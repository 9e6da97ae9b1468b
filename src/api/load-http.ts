/** The only reference from `api` to `http`. The import is lazy, so a node without an HTTP API never loads the server. */

export const loadHttp = () => import('../http/serve.ts')
