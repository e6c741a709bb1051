#!/usr/bin/env node
// Runs the coracle binary with this process's arguments and streams, and ends in the same way.
'use strict';

const { execFileSync, spawn } = require('node:child_process');
const { readFileSync } = require('node:fs');
const { constants } = require('node:os');
const { binaryPath } = require('../index.js');

const FORWARDED = ['SIGHUP', 'SIGINT', 'SIGQUIT', 'SIGTERM', 'SIGUSR1', 'SIGUSR2'];
const FROM_KEYBOARD = ['SIGINT', 'SIGQUIT'];

function isInTerminalForeground() {
  if (process.platform === 'linux') {
    const stat = readFileSync('/proc/self/stat', 'latin1');
    const [, , group, , , foreground] = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    return group === foreground;
  }
  const groups = execFileSync('/bin/ps', ['-o', 'pgid=', '-o', 'tpgid=', '-p', `${process.pid}`]);
  const [group, foreground] = groups.toString().trim().split(/\s+/);
  return group === foreground;
}

function fail(message) {
  console.error(`coracle-server: ${message}`);
  process.exitCode = 127;
}

function launch(binary) {
  // The handlers come first, so that no signal can end the launcher and orphan the binary.
  for (const signal of FORWARDED) {
    process.on(signal, () => {
      // A terminal sends Ctrl-C to the binary too, and a second one would abort its shutdown.
      if (!(FROM_KEYBOARD.includes(signal) && isInTerminalForeground())) child.kill(signal);
    });
  }
  const child = spawn(binary, process.argv.slice(2), { stdio: 'inherit' });
  child.on('error', (error) => {
    fail(`cannot run ${binary} (${error.code}). Set CORACLE_BIN to a coracle binary for this platform.`);
  });
  child.on('exit', (code, signal) => {
    // The exit code is the fallback for signals that Node.js ignores, such as SIGPIPE.
    process.exitCode = code ?? 128 + constants.signals[signal];
    if (signal) {
      process.removeAllListeners(signal);
      process.kill(process.pid, signal);
    }
  });
}

try {
  launch(binaryPath());
} catch (error) {
  fail(error.message);
}
