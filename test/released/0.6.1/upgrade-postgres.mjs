/** The rolling upgrade of upgrade.mjs, with one scheduler and two standbys on PostgreSQL. */

process.env.UPGRADE_ON = 'postgres'
await import('./upgrade.mjs')
