/** Fails with a clear message on an old Node.js version, before other modules can fail with obscure errors. */

const [major = 0, minor = 0] = process.versions.node.split('.').map(Number)
if (major < 22 || (major === 22 && minor < 12)) {
  throw new Error(`carillon needs Node >= 22.12, and this is Node ${process.versions.node}. Upgrade Node.js.`)
}
