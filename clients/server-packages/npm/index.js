'use strict';

const { existsSync, realpathSync } = require('node:fs');
const { resolve } = require('node:path');

function binaryPath() {
  const configured = process.env.CORACLE_BIN;
  if (configured && !isLauncher(configured)) return resolve(configured);

  const name = `coracle-server-${process.platform}-${process.arch}`;
  try {
    return require.resolve(`${name}/coracle`);
  } catch (cause) {
    if (cause.code !== 'MODULE_NOT_FOUND') throw cause;
    throw new Error(
      `the coracle binary is missing because the optional package ${name} is not installed. ` +
        'Install that package if it exists for this platform (Linux with glibc, or macOS), ' +
        'or set CORACLE_BIN to the path of a coracle binary.',
      { cause },
    );
  }
}

// With `CORACLE_BIN=$(which coracle)`, the launcher would otherwise start itself without end.
function isLauncher(path) {
  return existsSync(path) && realpathSync(path) === realpathSync(resolve(__dirname, 'bin/coracle.js'));
}

module.exports = { binaryPath };
