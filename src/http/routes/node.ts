/** The routes for node status, access keys and alerts. */

import type { ApiCaller } from '../../api/contracts/access.ts'
import { ALERT_OPTIONS } from '../../engine/alerts/options.ts'
import { Type } from '../../lib/json-schema.ts'
import { route } from '../route.ts'
import { NEW_ACCESS_KEY_SCHEMA, orNull } from '../schemas/shared.ts'
import { view } from '../schemas/views.ts'

export const STATUS_ROUTES = [
  route('GET /v1/ready', 'ready', {
    role: 'viewer',
    summary: 'Check readiness',
    description:
      'Returns 200 if the mesh accepts tasks through this node, and 503 otherwise. Health probes can omit the token, in which case the response omits the reason.',
    answer: Type.Object({
      ready: Type.Boolean(),
      missing: orNull(Type.String('a human-readable reason why the node is not ready')),
    }),
    otherStatus: { status: 503, when: ({ ready }) => !ready },
    async handle(node, { signal }) {
      const missing = await node.missing({ signal })
      return { ready: missing === null, missing }
    },
  }),
  route('GET /v1/status', 'status', {
    role: 'viewer',
    summary: "Get the node's status",
    answer: view('Status'),
    handle: (node, { signal }) => node.status({ signal }),
  }),
]

export const ACCESS_ROUTES = [
  route('GET /v1/caller', 'caller', {
    role: 'viewer',
    summary: 'Get the name and role of the current token',
    answer: view('Caller'),
    handle: async (_, { caller }) => caller as ApiCaller,
  }),
  route('GET /v1/keys', 'keys', {
    role: 'admin',
    summary: 'List access keys',
    description: 'The secret values are not included.',
    answer: Type.Object({ keys: Type.Array(view('AccessKey')) }),
    handle: async node => ({ keys: await node.keys.list() }),
  }),
  route('POST /v1/keys', 'addKey', {
    role: 'admin',
    summary: 'Create an access key',
    body: NEW_ACCESS_KEY_SCHEMA,
    answer: view('NewAccessKey'),
    handle: (node, { body }) => node.keys.add(body),
  }),
  route('DELETE /v1/keys/{name}', 'revokeKey', {
    role: 'admin',
    summary: 'Revoke an access key',
    description: '`revoked` is false if the access key did not exist.',
    answer: Type.Object({ name: Type.String(), revoked: Type.Boolean() }),
    handle: async (node, { id }) => ({ name: id, revoked: await node.keys.revoke(id) }),
  }),
]

export const ALERT_ROUTES = [
  route('GET /v1/alerts', 'alerts', {
    role: 'operator',
    summary: 'List alerts',
    description: 'Webhook URLs are shortened to their origin, because the path may contain a secret.',
    answer: Type.Object({ alerts: Type.Array(view('Alert')) }),
    handle: async (node, { signal }) => ({ alerts: await node.alerts.list({ signal }) }),
  }),
  route('POST /v1/alerts/{name}', 'setAlert', {
    role: 'admin',
    summary: 'Create or replace an alert',
    description:
      'Set either `url` for a webhook or `command` for a shell command. `on` and `handlers` select the incidents to report.',
    body: ALERT_OPTIONS,
    isCheckedByCall: true,
    answer: view('Alert'),
    handle: (node, { id, body, signal }) => node.alerts.set(id, body, { signal }),
  }),
  route('DELETE /v1/alerts/{name}', 'removeAlert', {
    role: 'admin',
    summary: 'Remove an alert',
    description: '`removed` is false if the alert did not exist.',
    answer: Type.Object({ name: Type.String(), removed: Type.Boolean() }),
    handle: async (node, { id, signal }) => ({ name: id, removed: await node.alerts.remove(id, { signal }) }),
  }),
  route('POST /v1/alerts/{name}/test', 'testAlert', {
    role: 'admin',
    summary: 'Send a test message for an alert',
    answer: Type.Object({ name: Type.String(), sent: Type.Boolean() }),
    handle: (node, { id, signal }) => node.alerts.test(id, { signal }).then(() => ({ name: id, sent: true })),
  }),
]
