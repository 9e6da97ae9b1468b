import type { CronExpression, CronExpressionOptions } from 'cron-parser'

/** Only `fields` is available, because scripts/cron-parser-plugin.ts removes the rest of `CronExpression` from the bundles. */
export function loadCronParser(): {
  parse(pattern: string, options: CronExpressionOptions): Pick<CronExpression, 'fields'>
}
