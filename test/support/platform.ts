/** False on Windows, which lacks a POSIX shell, signals and file modes, and cannot copy or delete an open database. */
export const isPosix = process.platform !== 'win32'
/** True where `/proc` identifies a boot and a process. */
export const isLinux = process.platform === 'linux'
