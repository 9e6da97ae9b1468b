/** Preload with `node --import` to make a child process shut down when its parent exits. */

process.on('disconnect', () => process.kill(process.pid, 'SIGTERM'))
// The IPC channel must not keep the process alive.
process.channel?.unref()
