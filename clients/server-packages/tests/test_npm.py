import filecmp
import json
import os
import signal
import sys
import tempfile
import unittest
from pathlib import Path

from installed import BINARY, PACKAGES, run, started, use_a_node

# Stands in for the binary: prints each signal that it receives, and exits with 7 after SIGTERM.
PRINT_SIGNALS = """
import signal as s
wanted = {s.SIGHUP, s.SIGINT, s.SIGQUIT, s.SIGTERM, s.SIGUSR1, s.SIGUSR2}
s.pthread_sigmask(s.SIG_BLOCK, wanted)
print("ready", flush=True)
while (received := s.sigwait(wanted)) != s.SIGTERM:
    print(received.name, flush=True)
raise SystemExit(7)
"""
PYTHON = {"CORACLE_BIN": sys.executable}

# Makes its stdin the controlling terminal, and executes its arguments.
IN_TERMINAL = """
import fcntl, os, sys, termios
fcntl.ioctl(0, termios.TIOCSCTTY, 0)
os.execv(sys.argv[1], sys.argv[1:])
"""


def install(folder, *arguments):
    (folder / "package.json").write_text("{}")
    cache = f"--cache={folder / 'cache'}"
    run("npm", "install", "--offline", "--no-audit", cache, *arguments, cwd=folder)
    return folder / "node_modules/.bin/coracle"


class Npm(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory())).resolve()
        cls.coracle = install(cls.folder, *PACKAGES.glob("*.tgz"))
        (cls.platform,) = cls.folder.glob("node_modules/coracle-server-*")

    def test_launcher_starts_a_node(self):
        use_a_node(self, self.coracle)

    def test_binary_path_by_require_and_import(self):
        for kind, script in {
            "commonjs": "console.log(require('coracle-server').binaryPath())",
            "module": "import { binaryPath } from 'coracle-server'; console.log(binaryPath())",
        }.items():
            found = run("node", f"--input-type={kind}", input=script, cwd=self.folder).stdout
            self.assertEqual(found.strip(), str(self.platform / "coracle"))
        self.assertTrue(filecmp.cmp(self.platform / "coracle", BINARY, shallow=False))

    def test_manifests_and_licenses(self):
        launcher = json.loads((self.platform.parent / "coracle-server/package.json").read_text())
        platform = json.loads((self.platform / "package.json").read_text())
        self.assertEqual(launcher["optionalDependencies"], {platform["name"]: platform["version"]})
        self.assertEqual((platform["os"], platform["libc"]), (["linux"], ["glibc"]))
        self.assertNotIn("scripts", launcher | platform)
        self.assertIn("Apache License", (self.platform / "LICENSE").read_text())
        self.assertIn("\ntokio ", (self.platform / "THIRD-PARTY-NOTICES").read_text())

    def test_arguments_streams_and_exit_code(self):
        script = "import sys; print(input(), sys.argv[1:]); print('e', file=sys.stderr); exit(4)"
        done = run(self.coracle, "-c", script, "a b", "", env=PYTHON, input="in\n", check=False)
        self.assertEqual((done.returncode, done.stdout), (4, "in ['a b', '']\n"))
        self.assertEqual(done.stderr, "e\n")

    def test_signals_are_forwarded(self):
        with started(self.coracle, "-c", PRINT_SIGNALS, env=PYTHON) as launcher:
            self.assertEqual(launcher.stdout.readline(), "ready\n")
            for name in ("SIGHUP", "SIGINT", "SIGQUIT", "SIGUSR1", "SIGUSR2"):
                launcher.send_signal(signal.Signals[name])
                self.assertEqual(launcher.stdout.readline(), f"{name}\n")
            launcher.terminate()
            self.assertEqual(launcher.wait(), 7)

    def test_ctrl_c_arrives_once(self):
        keyboard, terminal = os.openpty()
        self.addCleanup(os.close, keyboard)
        self.addCleanup(os.close, terminal)
        command = (sys.executable, "-c", IN_TERMINAL, self.coracle, "-c", PRINT_SIGNALS)
        with started(*command, env=PYTHON, stdin=terminal) as launcher:
            self.assertEqual(launcher.stdout.readline(), "ready\n")
            # The launcher is paused, so that a forwarded copy cannot merge with the original.
            launcher.send_signal(signal.SIGSTOP)
            os.write(keyboard, b"\x03")
            self.assertEqual(launcher.stdout.readline(), "SIGINT\n")
            launcher.send_signal(signal.SIGCONT)
            launcher.send_signal(signal.SIGUSR2)
            self.assertEqual(launcher.stdout.readline(), "SIGUSR2\n")
            launcher.terminate()
            self.assertEqual(launcher.stdout.read(), "")

    def test_death_by_a_signal_is_passed_on(self):
        for number in (signal.SIGTERM, signal.SIGKILL):
            script = f"import os; os.kill(os.getpid(), {number})"
            done = run(self.coracle, "-c", script, env=PYTHON, check=False)
            self.assertEqual(done.returncode, -number)

    def test_coracle_bin_may_name_the_launcher(self):
        script = "console.log(require('coracle-server').binaryPath())"
        found = run("node", input=script, cwd=self.folder, env={"CORACLE_BIN": str(self.coracle)})
        self.assertEqual(found.stdout.strip(), str(self.platform / "coracle"))

    def test_missing_binary_names_coracle_bin(self):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory()))
        alone = install(folder, "--omit=optional", *PACKAGES.glob("coracle-server-[0-9]*.tgz"))
        for env, named in ({}, self.platform.name), ({"CORACLE_BIN": f"{folder}/gone"}, "/gone"):
            done = run(alone, "--version", env=env, check=False)
            self.assertEqual(done.returncode, 127)
            self.assertIn("CORACLE_BIN", done.stderr)
            self.assertIn(named, done.stderr)
        version = run(alone, "--version", env={"CORACLE_BIN": str(BINARY)}).stdout
        self.assertEqual(version, run(BINARY, "--version").stdout)
