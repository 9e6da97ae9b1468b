/** Specs of the commands that operate a mesh and its members. */

import type { CommandSpec } from './command.ts'
import { CONNECTION_OPTIONS, TASK_ID_ARGUMENT, tenantOption } from './options.ts'

export const MESH_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'limit',
    also: ['limits'],
    summary: 'show the limits, or change a rate or a concurrency',
    details: `A change replaces the value that the application declares, on all nodes. The
change survives restarts and deploys. Any handler accepts --concurrency, but
a rate requires a declared limit.`,
    words: [
      { name: 'name', text: 'name of a shared limit or of a handler', optional: true },
      { name: 'rate', text: 'new rate, such as 50/s or 1000/h', optional: true },
    ],
    options: [
      { flags: '--concurrency <n>', text: 'maximum number of concurrent runs across all nodes' },
      tenantOption('change or reset the concurrency of this tenant only'),
      { flags: '--for <duration>', text: 'restore the previous values after this long' },
      { flags: '--reset', text: 'restore the declared values, and end a pause after a 429' },
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      'carillon limit',
      'carillon limit partner 50/s --for 2h',
      'carillon limit mail --concurrency 2 --tenant acme',
      'carillon limit partner --reset',
    ],
    load: async () => (await import('../commands/limit.ts')).limit,
  },
  {
    name: 'pause-queue',
    summary: 'stop starting the runs of one handler or tenant',
    details: `New tasks are accepted but do not start. Runs that a worker already has
continue. The pause applies on all nodes and survives restarts.`,
    words: [{ name: 'name', text: 'handler name' }],
    options: [
      tenantOption('pause only the tasks of this tenant'),
      { flags: '--for <duration>', text: 'resume automatically after this long' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon pause-queue mail', 'carillon pause-queue mail --tenant acme --for 1h'],
    load: async () => (await import('../commands/pause-queue.ts')).pauseQueue,
  },
  {
    name: 'resume-queue',
    summary: 'resume a paused handler or tenant',
    details: `The command also ends a pause after a 429. Without --tenant, it closes the
circuit breaker too. A tenant that you paused separately stays paused.`,
    words: [{ name: 'name', text: 'handler name' }],
    options: [tenantOption('end the pause of this tenant'), ...CONNECTION_OPTIONS],
    examples: ['carillon resume-queue mail', 'carillon resume-queue mail --tenant acme'],
    load: async () => (await import('../commands/pause-queue.ts')).resumeQueue,
  },
  {
    name: 'freeze',
    summary: 'temporarily stop all nodes from starting runs',
    details: `The command waits for in-flight runs to finish. A workflow continues until its
next sleep or wait. New tasks are accepted but do not start. When the freeze
ends, missed occurrences follow each task's misfire policy.

The freeze survives restarts and stays in effect if you interrupt this
command. A second freeze can extend it but cannot shorten it.

Without --detach, exit code 0 means that every node is frozen and idle. If a
node does not respond, the other nodes stay frozen and the exit code is 1.`,
    words: [],
    options: [
      { flags: '--for <duration>', text: 'end the freeze automatically after this long (required)' },
      {
        flags: '--reason <text>',
        text: 'reason to show in status, explain and the dashboard',
      },
      { flags: '--detach', text: 'return without waiting for in-flight runs' },
      ...CONNECTION_OPTIONS,
    ],
    examples: [
      "carillon freeze --for 1h --reason 'database migration'",
      'carillon freeze --for 10m --detach',
    ],
    load: async () => (await import('../commands/freeze.ts')).freeze,
  },
  {
    name: 'thaw',
    also: ['unfreeze'],
    summary: 'end a freeze, so that runs can start again',
    words: [],
    options: CONNECTION_OPTIONS,
    examples: ['carillon thaw'],
    load: async () => (await import('../commands/freeze.ts')).thaw,
  },
  {
    name: 'peers',
    also: ['nodes'],
    summary: 'list the nodes of the mesh and their states',
    words: [],
    options: CONNECTION_OPTIONS,
    examples: ['carillon peers', 'carillon peers --json'],
    load: async () => (await import('../commands/mesh.ts')).peers,
  },
  {
    name: 'token',
    summary: 'create a single-use token for joining the mesh',
    details: `Pass the token to \`carillon up --join\` on the new node. Keep the token
private, because the node that uses it receives the mesh secret.`,
    words: [],
    options: [
      { flags: '--ttl <duration>', text: 'how long the token is valid (default: 10m)' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon token', 'carillon token --ttl 1h'],
    load: async () => (await import('../commands/mesh.ts')).token,
  },
  {
    name: 'ring',
    summary: 'show how tasks are distributed across nodes',
    details: `Each task belongs to one hash range. A range has one owner, which schedules
its tasks, and replicas, which store them. Pass a task ID to see the owner and
replicas of that task.`,
    words: [{ ...TASK_ID_ARGUMENT, optional: true }],
    options: CONNECTION_OPTIONS,
    examples: ['carillon ring', 'carillon ring nightly', 'carillon ring --json'],
    load: async () => (await import('../commands/mesh.ts')).ring,
  },
  {
    name: 'drain',
    summary: 'safely remove a running node from the mesh',
    details: `The node transfers its tasks to other nodes, finishes its in-flight runs and
waits until its data is replicated. It then leaves the mesh and shuts down.

Draining continues if you interrupt this command. Run the command again to see
progress. A node that stops before it has left remains a member. A drained
node that you start again joins as a new member.`,
    words: [],
    options: [
      { flags: '--timeout <duration>', text: 'stop waiting after this long (default: no limit)' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon drain', 'carillon drain --timeout 10m --data /var/lib/carillon'],
    load: async () => (await import('../commands/mesh.ts')).drain,
  },
  {
    name: 'forget',
    summary: 'permanently remove a dead node from the mesh',
    details: `Data stored only on the removed member is lost. To remove a running node, use
\`carillon drain\`.

Pass an ID from \`carillon peers\` or \`carillon ring --json\`. A suffix of a node
ID or a prefix of a member (store) ID is enough. A node ID removes all dead
members of that node.

If a removed member returns, it is notified of its removal. After another
restart, it joins as a new member with its data.`,
    words: [{ name: 'id', text: 'node ID or member (store) ID' }],
    options: CONNECTION_OPTIONS,
    examples: ['carillon forget Qk3vXz8T', 'carillon forget 5f0c2a9b'],
    load: async () => (await import('../commands/mesh.ts')).forget,
  },
  {
    name: 'recover',
    summary: 'resume at-most-once and exactly-once tasks after most nodes are lost',
    details: `At-most-once and exactly-once tasks wait while a majority of their
coordinating nodes is unreachable, or while no reachable node has their latest
changes. Use this command only if those nodes will not return. Remove them
with carillon forget first.

If the majority is lost, the node that receives the command takes over
coordination, using its own data. Runs that only the lost nodes had recorded
may run again.`,
    words: [],
    options: [
      { flags: '--i-accept-duplicates', text: 'confirm that some runs may be repeated (required)' },
      ...CONNECTION_OPTIONS,
    ],
    examples: ['carillon recover --i-accept-duplicates'],
    load: async () => (await import('../commands/mesh.ts')).recover,
  },
]
