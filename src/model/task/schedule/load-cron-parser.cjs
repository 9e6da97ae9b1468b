/**
 * Loads `cron-parser` on first use. This file is CommonJS because `require` is the only synchronous, lazy import that both Node.js and bundlers
 * understand.
 */

exports.loadCronParser = () => require('cron-parser/dist/CronExpressionParser.js').CronExpressionParser
