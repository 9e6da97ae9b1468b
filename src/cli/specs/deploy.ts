/** Specs of the commands that generate a starter project or a systemd service. */

import { longFlag } from '../flags.ts'
import type { CommandSpec } from './command.ts'
import { UP_COMMANDS } from './up.ts'

/**
 * The `up` flags that a service does not accept. A service has its own data directory and runs indefinitely, and its
 * unit file must not contain passwords.
 */
const NON_SERVICE_FLAGS = [
  '--data',
  '--store',
  '--memory',
  '--slots',
  '--repair',
  '--start-frozen',
  '--previous-mesh',
  '--for',
  '--json',
]

export const DEPLOY_COMMANDS: readonly CommandSpec[] = [
  {
    name: 'init',
    summary: 'create a starter project',
    details: `The project contains handlers.ts, a test that uses virtual time, a Dockerfile,
a Compose file for three nodes, a mesh secret in .env, and a copy of Carillon
in vendor/. The command installs the dependencies with npm. Run the project
with \`npm start\`.`,
    words: [
      {
        name: 'folder',
        text: 'new or empty project directory (default: the current directory)',
        optional: true,
        completion: 'directory',
      },
    ],
    options: [
      { flags: '--helm', text: 'add a Helm chart in chart/' },
      {
        flags: '--package <spec>',
        text: 'install Carillon from this tarball, URL or registry version',
      },
      { flags: '--skip-install', text: 'write the files without running npm install' },
    ],
    examples: ['carillon init jobs', 'carillon init jobs --helm --skip-install'],
    load: async () => (await import('../deploy/init.ts')).init,
  },
  {
    name: 'install-service',
    summary: 'write a systemd unit that runs a node',
    details: `The service runs \`carillon up\` with the given flags in the current directory,
using the current installations of Node.js and Carillon. It notifies systemd
when the node is ready and restarts after a crash. It can write to its data
directory, /var/lib/NAME, and to the --writable directories.

Put environment variables such as CARILLON_SECRET and CARILLON_STORE in
/etc/carillon/NAME.env. This command does not start the service. It prints the
commands to do so.`,
    words: [],
    options: [
      { flags: '--name <name>', text: 'name of the service (default: carillon)' },
      { flags: '--user <account>', text: 'run as this user (default: a systemd dynamic user)' },
      {
        flags: '--writable <dir>',
        text: 'directory that handlers may write to (repeatable)',
        many: true,
        completion: 'directory',
      },
      {
        flags: '--to <dir>',
        text: 'directory for the unit file (default: /etc/systemd/system)',
        completion: 'directory',
      },
      { flags: '--print', text: 'print the unit instead of writing it' },
      { flags: '--force', text: 'overwrite an existing unit file' },
      ...UP_COMMANDS.flatMap(({ name, options }) => (name === 'up' ? options : [])).filter(
        option => !NON_SERVICE_FLAGS.includes(longFlag(option)),
      ),
    ],
    examples: [
      'carillon install-service --handlers handlers.ts',
      'carillon install-service --name nightly --crontab crontab --user backup --writable /srv/backup',
      'carillon install-service --handlers handlers.ts --join 10.0.0.1:7400 --print',
      'carillon install-service --worker --handlers handlers.ts --join 10.0.0.1:7400',
    ],
    load: async () => (await import('../deploy/install-service.ts')).installService,
  },
]
