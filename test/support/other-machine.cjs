/**
 * A module for `node --require` that makes this process appear to run on another machine, so peers cannot detect its
 * exit (src/adapters/system/process-identity.ts).
 */

const fs = require('node:fs')
const { syncBuiltinESMExports } = require('node:module')

const { readlinkSync } = fs
fs.readlinkSync = (path, options) =>
  path === '/proc/self/ns/pid' ? `pid:[${process.pid}]` : readlinkSync(path, options)
syncBuiltinESMExports()
