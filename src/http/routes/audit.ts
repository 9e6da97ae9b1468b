/** The route that lists the audit log. */

import { route } from '../route.ts'
import { cursorParam, limit, text } from '../schemas/shared.ts'
import { view } from '../schemas/views.ts'
import { MESH_ROUTES } from './mesh.ts'
import { ACCESS_ROUTES, ALERT_ROUTES } from './node.ts'

const ADMIN_CALLS = [...MESH_ROUTES, ...ACCESS_ROUTES, ...ALERT_ROUTES]
  .filter(({ role }) => role === 'admin')
  .map(({ call }) => call)

export const AUDIT_ROUTE = route('GET /v1/audit', 'audit', {
  role: 'operator',
  summary: 'List the audit log',
  description:
    'Returns a page of changes, newest first. Changes that need the `admin` role are listed only for an admin.',
  query: {
    task: text(255, 'a task id'),
    by: text(255, 'the name of an access key or user'),
    call: text(40, 'an operation, such as pause'),
    since: text(60, 'a timestamp or a duration before now, such as 24h'),
    until: text(60, 'a timestamp or a duration before now'),
    limit: limit('entries per page, 100 by default'),
    after: cursorParam(40),
  },
  answer: view('AuditPage'),
  handle: (node, { query, caller, signal }) =>
    node.audit({ ...query, signal }, caller?.role === 'admin' ? [] : ADMIN_CALLS),
})
