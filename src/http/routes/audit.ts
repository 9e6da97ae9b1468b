/** The route that lists the audit log. */

import { Type } from '../../lib/json-schema.ts'
import { route } from '../route.ts'
import { CURSOR, cursorParam, limit, orNull, text } from '../schemas/shared.ts'
import { MESH_ROUTES } from './mesh.ts'
import { ACCESS_ROUTES, ALERT_ROUTES } from './node.ts'

const ADMIN_CALLS = [...MESH_ROUTES, ...ACCESS_ROUTES, ...ALERT_ROUTES]
  .filter(({ role }) => role === 'admin')
  .map(({ call }) => call)

const ENTRY = Type.Object({
  at: Type.Number('when the change was made, epoch ms'),
  by: Type.String('the name of the access key or user, or app:PROCESS for application code'),
  call: Type.String('the operation'),
  id: orNull(Type.String('the id or name of the changed object')),
  task: Type.Optional(Type.String('the task id, if a task or run was changed')),
  detail: Type.Optional(Type.String()),
  unconfirmed: Type.Optional(Type.Boolean('the call was interrupted and may have had no effect')),
})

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
  answer: Type.Object({
    entries: Type.Array(ENTRY),
    after: CURSOR,
    unreachable: Type.Array(Type.String(), 'the nodes whose log could not be read'),
    truncatedAt: orNull(Type.Number('the size limit deleted entries up to this time, epoch ms')),
  }),
  handle: (node, { query, caller, signal }) =>
    node.audit({ ...query, signal }, caller?.role === 'admin' ? [] : ADMIN_CALLS),
})
