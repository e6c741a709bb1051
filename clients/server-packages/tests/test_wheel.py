import filecmp
import re
import sys
import tempfile
import unittest
from pathlib import Path

from installed import BINARY, PACKAGES, run, use_a_node

FIND = "import coracle_server; print(coracle_server.binary_path(), end='')"


class Wheel(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        (cls.wheel,) = PACKAGES.glob("coracle_server-*.whl")
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory())).resolve()
        cls.venv = cls.folder / "with space"
        cls.python = cls.venv / "bin/python"
        run(sys.executable, "-m", "venv", cls.venv)
        run(cls.python, "-m", "pip", "install", "--no-index", cls.wheel)

    def test_script_is_the_binary_and_starts_a_node(self):
        self.assertTrue(filecmp.cmp(self.venv / "bin/coracle", BINARY, shallow=False))
        use_a_node(self, self.venv / "bin/coracle")

    def test_binary_path_in_an_inactive_virtual_environment(self):
        self.assertEqual(run(self.python, "-c", FIND).stdout, str(self.venv / "bin/coracle"))

    def test_binary_path_in_a_target_directory(self):
        target = self.folder / "target"
        run(self.python, "-m", "pip", "install", "--no-index", "--target", target, self.wheel)
        found = run(self.python, "-c", FIND, env={"PYTHONPATH": str(target)}).stdout
        self.assertEqual(found, str(target / "bin/coracle"))

    def test_tag_covers_the_glibc_that_the_binary_needs(self):
        needed = re.findall(r"Name: GLIBC_2\.(\d+)", run("readelf", "-V", BINARY).stdout)
        tagged = re.findall(r"manylinux_2_(\d+)", self.wheel.name)
        self.assertGreaterEqual(min(map(int, tagged)), max(map(int, needed)))

    def test_licenses(self):
        (licenses,) = self.venv.glob("lib/*/site-packages/coracle_server-*.dist-info/licenses")
        self.assertIn("Apache License", (licenses / "LICENSE").read_text())
        self.assertIn("\ntokio ", (licenses / "THIRD-PARTY-NOTICES").read_text())
