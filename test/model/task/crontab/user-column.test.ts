/** Tests the detection of user and system crontabs. An uncertain guess must produce a warning. */

import { expect, test } from 'vitest'
import { parseCrontab } from '../../../../src/model/task/crontab/parse.ts'

const read = (text: string) => parseCrontab(text, { form: 'auto' })

/** The text after the time fields. SYSTEM lines have a user and a command, and USER lines have only a command. */
const SYSTEM = [
  'root ls',
  'root:wheel/daemon -q /usr/libexec/atrun',
  'meteo nice /usr/lib/meteo/poll',
  'photo-index /usr/bin/timeout 10m /usr/lib/photo-index/scan',
  'DOMAIN_svc /opt/agent/bin/agent --once',
  'app cd /srv/app && bin/tick',
  'shop php /srv/shop/cron.php',
  'debian-spamd test -x /etc/init.d/spamassassin && sa-update',
  'builder [ -x /opt/build ] && /opt/build',
  'zabbix_agent PATH=/opt/bin agentd',
  'git /usr/bin/gitolite trigger',
  'backup tar czf /backup/etc.tgz /etc',
  'pcp /usr/libexec/pcp/bin/pmlogger_check -C',
  'appuser /opt/app/run',
]
const USER = [
  '/usr/local/bin/backup.sh',
  'touch /srv/alive',
  'php /srv/shop/nightly.php',
  'nice -n 19 /usr/local/bin/index',
  'sudo /usr/sbin/reboot',
  'git pull --rebase',
  'mysql -e "select 1"',
  'backup.sh /srv /mnt/backup',
  'bin/deploy /srv/app',
  './run /usr/bin/true',
  '~/bin/sync',
  'my-tool --all',
  'myjob >/dev/null 2>&1',
  'report && mail -s done me',
  'A=1 php x.php',
  '"$HOME/bin/x" y',
  'uptime',
  'bash /usr/local/bin/x',
  '7z a /backup/x.7z /srv',
  'restic backup /home',
  'mytool /etc/mytool.conf',
]

test.each(SYSTEM)('detects a system crontab: %s', rest => {
  const { form, entries, warnings } = read(`*/5 * * * * ${rest}\n`)
  expect([form, `${entries[0]?.user} ${entries[0]?.command}`]).toEqual(['system', rest.replace(' -q ', ' ')])
  expect(
    warnings.every(({ reason }) =>
      /^has the flag -n or -q|user name.*set form: 'user' \(--form user\)/.test(reason),
    ),
  ).toBe(true)
})

test.each(USER)('detects a user crontab: %s', rest => {
  const { form, entries, warnings } = read(`*/5 * * * * ${rest}\n`)
  expect([form, entries[0]?.command]).toEqual(['user', rest])
  expect(warnings.every(({ reason }) => /command.*set form: 'system' \(--form system\)/.test(reason))).toBe(
    true,
  )
})

test('an unambiguous line decides the format without a warning', () => {
  for (const rest of ['root ls', 'touch /srv/alive', '/srv/x', 'uptime'])
    expect(read(`@daily ${rest}`).warnings).toEqual([])
  expect(read('0 0 * * * meteo nice /srv/poll\n0 1 * * * root ls')).toMatchObject({
    form: 'system',
    warnings: [],
  })
  expect(read('0 0 * * * mytool /srv/poll\n0 1 * * * touch /srv/x')).toMatchObject({
    form: 'user',
    warnings: [],
  })
})

test('a header comment decides the format only if the lines are ambiguous', () => {
  const header = '# m h dom mon dow user command\n'
  expect(read(`${header}*/5 * * * * touch /srv/alive\n30 4 * * * /usr/local/bin/backup.sh\n`).form).toBe(
    'user',
  )
  expect(read('# m h dom mon dow command\n* * * * * root ls').form).toBe('system')
  expect(read(`${header}0 0 * * * foo bar\n0 0 * * * me /srv/run`)).toMatchObject({
    form: 'system',
    warnings: [{ line: 2, reason: expect.stringContaining("'foo'") }],
  })
  expect(read('0 0 * * * foo bar\n0 0 * * * me /srv/run').form).toBe('user')
})

test('an explicit format produces no warning', () => {
  expect(parseCrontab('* * * * * foo bar', { form: 'user' }).warnings).toEqual([])
  expect(parseCrontab('* * * * * foo bar', { form: 'system' }).warnings).toEqual([])
})
