import type { DashboardHandler } from 'carillon'
import { CHALLENGE, userOf } from 'example-login'
import { getNode } from '../../../node.server'

const authorize = (request: Request) => userOf(request.headers.get('authorization'))
let dashboard: DashboardHandler<Request> | undefined

export async function fallback({ request }: { request: Request }) {
  if (!authorize(request)) return new Response(null, { status: 401, headers: CHALLENGE })
  dashboard ??= (await getNode()).dashboard({ path: '/jobs', authorize })
  return dashboard(request)
}
