import { describe, expect, test } from 'vitest'
import { isPosix } from '../../support/platform.ts'
import { NOW } from '../fake-node.ts'
import { commandOf, dryRun, filesOf, minutesOf, remarked, shell } from './dry-run.ts'

describe('import kubernetes', () => {
  const cronJob = (name: string, spec: string, pod = 'containers: [{ image: tool }]') => `
kind: CronJob
metadata: { name: ${name} }
spec:
  ${spec}
  jobTemplate: { spec: { template: { spec: { ${pod} } } } }
`

  test('imports time zone, policy, deadlines and suspension, and reports other fields', async () => {
    const { tasks } = await dryRun('kubernetes', {
      'a.yaml': `
kind: Service
---
kind: CronJob
metadata: { name: report, namespace: shop }
spec:
  schedule: 0 9 * * MON-FRI
  timeZone: Europe/Paris
  concurrencyPolicy: Replace
  startingDeadlineSeconds: 300
  suspend: yes
  fieldOfNextYear: 1
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 60
      template:
        spec:
          nodeSelector: { disk: ssd }
          containers:
            - { name: main, image: reports, volumeMounts: [{ name: data }], resources: { limits: { memory: 1Mi, cpu: 250m } } }
`,
    })
    expect(tasks).toHaveLength(1)
    expect(tasks[0]?.options).toMatchObject({
      ...{ id: 'kubernetes:shop:report', cron: '0 9 * * 1-5', tz: 'Europe/Paris', overlap: 'cancel-old' },
      ...{ startWithin: '300s', timeout: '60s', retry: false, paused: true },
    })
    expect(commandOf(tasks[0])).toBe(
      'docker run --rm --init --pull always --memory 1048576 --cpus 0.25 reports',
    )
    expect(minutesOf(tasks[0], 1)).toEqual(['2026-11-30T08:00'])
    expect(tasks[0]?.sameTimes).toBe(true)
    expect(remarked(tasks[0])).toEqual([
      'fieldOfNextYear',
      'pod.containers[0].volumeMounts',
      'pod.nodeSelector',
    ])
  })

  test.runIf(isPosix)(
    'preserves arguments, expands variables as Kubernetes does and copies no secrets',
    async () => {
      const env = `[{ name: A, value: "it's; *" }, { name: KEY, valueFrom: { secretKeyRef: { name: keys, key: k } } }, { name: M, valueFrom: { configMapKeyRef: { name: map, key: m } } }]`
      const { tasks } = await dryRun('kubernetes', {
        'a.yaml': cronJob(
          'a',
          'schedule: "@daily"',
          `containers: [{ image: tool, env: ${env}, command: [sh, -c], args: ["$(A)-$(KEY)", "$$(A) $(date) $HOME", ""] }]`,
        ),
        'b.yaml':
          'kind: ConfigMap\nmetadata: { name: map }\ndata: { m: "1" }\n---\nkind: Secret\nmetadata: { name: keys }\nstringData: { k: hush }',
      })
      expect(JSON.stringify(tasks)).not.toContain('hush')
      expect(shell(commandOf(tasks[0]), { KEY: 'a b' }).lines).toEqual([
        "[run][--rm][--init][--pull][always][-e][A=it's; *][-e][KEY][-e][M=1][--entrypoint][sh][tool][-c][it's; *-a b][$(A) $(date) $HOME][]",
      ])
    },
  )

  test.runIf(isPosix)('runs init containers first, and fails if one of several containers does', async () => {
    const pod = 'initContainers: [{ image: first }], containers: [{ image: fail }, { image: other }]'
    const { tasks } = await dryRun('kubernetes', { 'a.yaml': cronJob('a', 'schedule: "@hourly"', pod) })
    const { status, lines } = shell(commandOf(tasks[0]))
    expect([status, lines.length, lines[0]]).toEqual([3, 3, '[run][--rm][--init][--pull][always][first]'])
  })

  test('reads lists and the defaults of templates, and a zone within the schedule', async () => {
    const job = (name: string, schedule: string) => ({
      metadata: { name },
      spec: { schedule, jobTemplate: { spec: { template: { spec: { containers: [{ image: 'tool' }] } } } } },
    })
    const parameters = [{ name: 'WHEN', value: '@every 1h30m' }]
    const { tasks } = await dryRun('kubernetes', {
      'a.json': JSON.stringify({ kind: 'CronJobList', items: [job('a', 'CRON_TZ=Asia/Tokyo 0 9 * * *')] }),
      'b.json': JSON.stringify({
        kind: 'Template',
        parameters,
        objects: [{ kind: 'CronJob', ...job('b', `\${WHEN}`) }],
      }),
    })
    expect(tasks.map(({ options }) => options)).toMatchObject([{ tz: 'Asia/Tokyo' }, { every: 5_400_000 }])
  })

  test('reports invalid CronJobs and imports the rest', async () => {
    const documents = [
      cronJob('bare', 'schedule: */5 * * * *'),
      cronJob('open', 'schedule: $WHEN'),
      cronJob('nowhere', 'schedule: 0 0 * * *\n  timeZone: Mars/Olympus'),
      cronJob('never', 'schedule: 0 0 30 2 *'),
      cronJob('flag', 'schedule: 0 0 * * *', 'containers: [{ image: --privileged }]'),
      cronJob('good', 'schedule: 0 0 * * *'),
      cronJob('good', 'schedule: 0 1 * * *'),
    ]
    const { tasks, notTaken } = await dryRun('kubernetes', { 'a.yaml': documents.join('---') })
    expect(tasks.map(({ options }) => options.cron)).toEqual(['0 0 * * *'])
    expect(notTaken.map(({ name }) => name).sort()).toEqual(['', 'flag', 'good', 'never', 'nowhere', 'open'])
    expect(notTaken[0]?.reason).toContain('needs quotes')
  })
})

describe('import eventbridge', () => {
  test('reads Terraform with its variables, locals, for_each and the targets of rules', async () => {
    const { tasks, notTaken } = await dryRun('eventbridge', {
      'variables.tf':
        'variable "hour" {\n default = 1\n}\nvariable "when" { default = "rate(2 hours)" }\nvariable "on" {}',
      'prod.tfvars': 'hour = 7',
      'main.tf': `
locals {
  shops = { north = "MON", south = "TUE" } // by day
  names = [for name, day in local.shops : upper(name) if day != ""]
  loop  = local.loop
}
/* Each shop has its day. */
resource "aws_scheduler_schedule" "stock" {
  for_each            = local.shops
  name                = "stock-\${each.key}"
  schedule_expression = "cron(0 \${var.hour} ? * \${each.value} *)"
  state               = each.key == "north" ? "ENABLED" : "DISABLED"
  flexible_time_window {
    mode                      = "FLEXIBLE"
    maximum_window_in_minutes = 5
  }
  target {
    arn   = aws_lambda_function.count.arn
    input = jsonencode({ shop = each.key, "all" : [1, true] })
    retry_policy { maximum_retry_attempts = 2 }
    dead_letter_config { arn = aws_sqs_queue.dead.arn }
  }
}
resource "aws_cloudwatch_event_rule" "sweep" {
  schedule_expression = var.when
  is_enabled          = var.on
}
resource "aws_cloudwatch_event_target" "sweep" {
  rule  = aws_cloudwatch_event_rule.sweep.name
  arn   = "arn:aws:lambda:eu-west-1:1:function:broom:live"
  input = <<-JSON
    { "deep": true }
  JSON
}
resource "aws_backup_plan" "disks" {
  rule { schedule = "cron(0 5 * * ? *)" }
}`,
    })
    expect(tasks.map(({ options }) => options)).toMatchObject([
      {
        id: 'eventbridge:stock-north',
        name: 'count',
        cron: '0 7 * * 1',
        jitter: '5m',
        retry: 3,
        payload: { shop: 'north', all: [1, true] },
      },
      { id: 'eventbridge:stock-south', cron: '0 7 * * 2', paused: true },
      { id: 'eventbridge:sweep', name: 'broom', every: 7_200_000, payload: { deep: true }, paused: true },
    ])
    expect(tasks[0]?.options.paused).toBeUndefined()
    expect(remarked(tasks[0])).toEqual([
      'flexible_time_window.maximum_window_in_minutes',
      'target.dead_letter_config',
    ])
    expect(remarked(tasks[2])).toEqual(['is_enabled', 'rate'])
    expect(notTaken).toMatchObject([{ reason: expect.stringContaining('aws_backup_plan') }])
  })

  test('reads CloudFormation, SAM and serverless.yml', async () => {
    const { tasks, notTaken } = await dryRun('eventbridge', {
      'template.yaml': `
Parameters:
  Hour: { Type: String, Default: 6 }
  When: { Type: String }
Resources:
  Morning:
    Type: AWS::Events::Rule
    Properties:
      ScheduleExpression: !Sub cron(0 \${Hour} * * ? *)
      Targets: [{ Arn: !GetAtt Wake.Arn }, { Arn: !Ref Topic, Input: '"hi"' }]
  Open: { Type: AWS::Events::Rule, Properties: { ScheduleExpression: !Ref When } }
  Mailer:
    Type: AWS::Serverless::Function
    Properties:
      Events:
        Weekly: { Type: Schedule, Properties: { Schedule: "cron(0 8 ? * 1 *)", Enabled: false } }
`,
      'serverless.yml': `
custom: { often: rate(1 day) }
functions:
  sync:
    events:
      - http: GET /
      - schedule: \${self:custom.often}
      - schedule: { rate: ["cron(0 1 * * ? *)"], timezone: Asia/Tokyo, input: { full: true } }
`,
    })
    expect(tasks.map(({ options }) => options)).toMatchObject([
      { id: 'eventbridge:Morning', name: 'Wake', cron: '0 6 * * *' },
      { id: 'eventbridge:Morning:2', name: 'Topic', payload: 'hi' },
      { id: 'eventbridge:Weekly', name: 'Mailer', cron: '0 8 * * 0', paused: true },
      { id: 'eventbridge:sync', name: 'sync', every: 86_400_000 },
      { id: 'eventbridge:sync:2', tz: 'Asia/Tokyo', payload: { full: true } },
    ])
    expect(notTaken).toMatchObject([{ name: 'Open' }])
  })

  test('skips expired schedules and preserves years and dates', async () => {
    const schedules = [
      { Name: 'gone', ScheduleExpression: 'at(2020-01-01T00:00:00)' },
      { Name: 'over', ScheduleExpression: 'cron(0 0 1 1 ? 2020)' },
      {
        Name: 'once',
        ScheduleExpression: 'at(2030-01-01T09:00:00)',
        ScheduleExpressionTimezone: 'Asia/Tokyo',
      },
      { Name: 'years', ScheduleExpression: 'cron(0 0 1 1 ? 2020,2030-2031)' },
      {
        Name: 'dated',
        ScheduleExpression: 'rate(1 day)',
        StartDate: '2030-01-01T10:00:00Z',
        EndDate: '2030-01-02T12:00:00Z',
      },
    ]
    const { tasks } = await dryRun('eventbridge', {
      'all.json': schedules.map(each => JSON.stringify(each, null, 2)).join('\n'),
    })
    expect(tasks.map(task => [task.verdict, ...minutesOf(task, 5)])).toEqual([
      ['past'],
      ['past'],
      ['added', '2030-01-01T00:00'],
      ['added', '2030-01-01T00:00', '2031-01-01T00:00'],
      ['added', '2030-01-01T10:00', '2030-01-02T10:00'],
    ])
  })

  test.each(['a = "open', 'a = [for', `a = ${'('.repeat(5000)}`, 'resource "a" {'])(
    'names the line of broken Terraform %#',
    async text => {
      const { notTaken } = await dryRun('eventbridge', { 'a.tf': `\n${text}` })
      expect(notTaken).toMatchObject([{ reason: 'Cannot parse line 2 as Terraform.' }])
    },
  )
})

test('import eventbridge detects Terraform by content if the file extension is unknown', async () => {
  const text = 'resource "aws_cloudwatch_event_rule" "sync" {\n  schedule_expression = "rate(1 hour)"\n}\n'
  const { tasks } = await dryRun('eventbridge', { 'main.tf.txt': text })
  expect(tasks.map(({ options }) => options.id)).toEqual(['eventbridge:sync'])
})

describe('import systemd', () => {
  test.runIf(isPosix)('reads a timer with its drop-ins and runs its service as systemd would', async () => {
    const { tasks } = await dryRun(
      'systemd',
      {
        'tidy@home.timer':
          '[Unit]\nConditionACPower=true\n[Timer]\nOnCalendar=hourly\nOnBootSec=5m\nPersistent=yes\nRandomizedDelaySec=90',
        'tidy@home.timer.d/late.conf': '[Timer]\nOnCalendar=\nOnCalendar=03:00\n; not at 4\nOnCalendar=15:00',
        'tidy@.service': `[Service]
Type=oneshot
User=nobody
PrivateTmp=true
TimeoutStartSec=2min
Environment="TWO=a b" ONE=%i
ExecStartPre=-show fail
ExecStart=show $TWO \${TWO} "x \\"y\\"" \\
  '%i'/%h > * 100%% $$ONE \${ONE}
`,
      },
      ...['--tz', 'Asia/Tokyo'],
    )
    expect(tasks).toHaveLength(1)
    expect(tasks[0]?.options).toMatchObject({
      ...{
        cron: '0 3,15 * * *',
        tz: 'Asia/Tokyo',
        jitter: 90_000,
        misfire: 'once',
        overlap: 'queue-one',
        timeout: 120_000,
      },
    })
    expect(shell(commandOf(tasks[0]), { HOME: '/a home' })).toEqual({
      status: 0,
      lines: ['[fail]', '[a][b][a b][x "y"][home//a home][>][*][100%][$ONE][home]'],
    })
    expect(remarked(tasks[0])).toEqual([
      'Service.PrivateTmp',
      'Service.TimeoutStartSec',
      'Service.User',
      'Timer.RandomizedDelaySec',
      'Unit.ConditionACPower',
    ])
  })

  test('imports intervals, uses systemctl for missing service files and rejects boot-only timers', async () => {
    const { tasks, notTaken } = await dryRun('systemd', {
      'a.timer': '[Timer]\nOnBootSec=1m\nOnUnitInactiveSec=1h\nPersistent=true\nUnit=other.service',
      'b@.timer': '[Timer]\nOnUnitActiveSec=1d',
      'c.timer': '[Timer]\nOnBootSec=1m',
    })
    expect(tasks.map(({ options }) => options)).toMatchObject([
      {
        every: 3_600_000,
        from: 'completion',
        misfire: 'skip',
        payload: { command: 'systemctl start -- other.service' },
      },
      { every: 86_400_000, paused: true },
    ])
    expect(notTaken).toMatchObject([{ name: 'c' }])
  })

  test.runIf(isPosix)('treats a failed condition as success and reads environment files', async () => {
    const [path] = filesOf({ 'a b.env': 'WORD=fail' })
    const service = `[Service]\nEnvironmentFile=${path}\nEnvironmentFile=-${path}.not\nExecCondition=show $WORD\nExecStart=show more`
    const files = { 'a.timer': '[Timer]\nOnCalendar=daily', 'a.service': service }
    expect(shell(commandOf((await dryRun('systemd', files)).tasks[0]))).toEqual({
      status: 0,
      lines: ['[fail]'],
    })
    expect(commandOf((await dryRun('systemd', files, '--systemctl')).tasks[0])).toBe(
      'systemctl start -- a.service',
    )
  })
})

test('import graphile-worker reads options and payloads of its crontab', async () => {
  const { tasks, notTaken } = await dryRun('graphile-worker', {
    crontab: `# Mondays
30 4 * * 1 mail/weekly ?id=digest&fill=1d2h&max=3&priority=5&queue=mails&jobKey=k {to: 'it\\'s "me"', n: [+1, .5, 0x10,], /* no */ 'a:b': null}
0 0 * * * clean
0 0 * * mon named`,
  })
  expect(tasks.map(({ options }) => options)).toMatchObject([
    {
      ...{
        id: 'graphile-worker:digest',
        name: 'mail-weekly',
        cron: '30 4 * * 1',
        priority: -5,
        tenant: 'mails',
      },
      ...{ misfire: { kind: 'all' }, startWithin: 93_600_000, retry: { max: 3 } },
      payload: { to: 'it\'s "me"', n: [1, 0.5, 16], 'a:b': null },
    },
    { id: 'graphile-worker:clean', misfire: 'skip', retry: { max: 25 } },
  ])
  expect(remarked(tasks[0])).toEqual(['fill', 'jobKey', 'queue', 'task'])
  expect(notTaken).toHaveLength(1)
})

test('import agenda preserves long integers and suggests no run for a disabled job', async () => {
  const job =
    '"_id":{"$oid":"01"},"name":"sync","repeatInterval":"1 day","nextRunAt":{"$date":"2020-01-01T00:00:00Z"}'
  const data = '"data":{"account":9007199254740993,"size":1.099511627776E+12,"far":1E+300}'
  const { tasks } = await dryRun('agenda', {
    'jobs.json': `{${job},${data},"disabled":true,"skipDays":null}`,
  })
  expect(tasks[0]?.options).toMatchObject({
    paused: true,
    payload: { account: '9007199254740993', size: 2 ** 40, far: 1e300 },
  })
  expect(remarked(tasks[0])).toEqual(['payload'])
})

test('import agenda reads patterns, intervals and single jobs of an export', async () => {
  const soon = { $date: new Date(NOW + 600_000).toISOString() }
  const documents = [
    {
      name: 'report',
      type: 'single',
      repeatInterval: '0 9 * * *',
      repeatTimezone: 'Asia/Tokyo',
      nextRunAt: soon,
    },
    {
      name: 'poll',
      type: 'single',
      repeatInterval: 'one hour and 30 minutes',
      nextRunAt: soon,
      skipDays: '1 day',
    },
    { name: 'tea', type: 'normal', repeatAt: '4:30pm', nextRunAt: null, priority: { $numberInt: '-10' } },
    {
      name: 'send mail',
      nextRunAt: { $date: { $numberLong: `${NOW - 1000}` } },
      data: { user: { $oid: 'ab' } },
      disabled: true,
    },
    { name: 'command', nextRunAt: soon, data: { command: 'true' } },
    { name: 'done', nextRunAt: null, lastFinishedAt: soon },
    { name: 'busy', nextRunAt: null, lockedAt: soon },
  ].map((document, i) => ({ _id: { $oid: `0${i}` }, ...document }))
  const lines = await dryRun('agenda', {
    'jobs.json': documents.map(each => JSON.stringify(each)).join('\n'),
  })
  expect(lines.tasks.map(({ options }) => options)).toMatchObject([
    { id: 'agenda:report', cron: '0 9 * * *', tz: 'Asia/Tokyo', overlap: 'queue-one', retry: false },
    { id: 'agenda:poll', every: 5_400_000 },
    { id: 'agenda:tea:02', cron: '30 16 * * *', priority: -10, paused: true },
    { name: 'send-mail', at: NOW - 1000, payload: { user: 'ab' }, paused: true },
    { name: 'command-job' },
  ])
  // Agenda's stored next run time does not match the pattern.
  expect(lines.tasks[0]?.sameTimes).toBe(false)
  expect(lines.tasks[1]?.next[0]).toBe(NOW + 600_000)
  expect(remarked(lines.tasks[1])).toEqual(['skipDays'])
  expect(lines.notTaken).toMatchObject([{ name: 'busy:06' }])
  const array = await dryRun(
    'agenda',
    { 'jobs.json': JSON.stringify(documents, null, 2) },
    '--schedules-only',
  )
  expect(array.tasks).toHaveLength(3)
  const cut = await dryRun('agenda', { 'jobs.json': JSON.stringify(documents).slice(0, -9) })
  expect([cut.tasks.length, cut.notTaken.length]).toEqual([0, 1])
})
