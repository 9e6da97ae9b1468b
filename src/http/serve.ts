/** The two ways to serve a node's API: on its own port, or mounted in the application's server. */

export { mountApi } from './mounted.ts'
export { startHttp } from './server.ts'
