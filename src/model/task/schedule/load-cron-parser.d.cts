import type { CronExpressionParser } from 'cron-parser'

export function loadCronParser(): typeof CronExpressionParser
