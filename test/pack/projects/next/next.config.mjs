export default { output: 'standalone', serverExternalPackages: ['carillon'] }
