import { toQueuesResponse } from '../../model/task/controls/queues.ts'
import { route } from '../route.ts'
import { view } from '../schemas/views.ts'

export const QUEUES_ROUTE = route('GET /v1/queues', 'queues', {
  role: 'viewer',
  summary: 'Count the tasks of each handler',
  description: 'Returns one row per handler for the whole mesh, sorted by name.',
  answer: view('Queues'),
  handle: async (node, { signal }) => toQueuesResponse(await node.queues({ signal })),
})
