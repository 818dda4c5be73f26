"""Says which files of the repository can affect the tests of one file.

A test depends on every file, with two exceptions:

* A document affects only the manual's tests, and those whose code names a document.
* A file of tests affects only itself, the files that import it, and the checks of all source.
"""

import ast
import hashlib
import re
import subprocess
from pathlib import Path, PurePath

# The folders from which tests import.
IMPORT_ROOTS = ("tests", "perf", "deploy")
# A string that is part of a document's path. A docstring that ends with such a name is not.
DOCUMENT_PATH = re.compile(r'"docs["/]|\.md"(?!")')
# Their tests look at other files of tests: lints, and the lists and links that name tests.
READERS_OF_TESTS = ("tests/source/", "tests/manual/", "tests/suite/")


def hash_files(root: Path) -> dict[str, bytes]:
    """The hash of each file that git does not ignore. Outside a git checkout there are none."""
    words = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    try:
        names = subprocess.run(words, cwd=root, capture_output=True, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return {}

    present = sorted(name for name in names.split("\0") if (root / name).is_file())
    return {name: hashlib.sha256((root / name).read_bytes()).digest() for name in present}


def is_document(name: str) -> bool:
    return name.startswith("docs/") or name.endswith(".md")


def is_file_of_tests(name: str) -> bool:
    return PurePath(name).match("test_*.py")


def imported_paths(name: str, code: str) -> set[str]:
    """The paths, without their suffix, that the imports of a file may refer to."""
    paths = set()
    for node in ast.walk(ast.parse(code)):
        if isinstance(node, ast.Import):
            modules, level = [alias.name for alias in node.names], 0
        elif isinstance(node, ast.ImportFrom):
            package = node.module or ""
            modules = [package, *(f"{package}.{alias.name}" for alias in node.names)]
            level = node.level
        else:
            continue

        roots = [str(PurePath(name).parents[level - 1])] if level else IMPORT_ROOTS
        paths |= {str(PurePath(root, *it.split("."))) for root in roots for it in modules}
    return paths


class Inputs:
    """`files` are the hashes at the start of the run, and `settings` are its options."""

    def __init__(self, root: Path, files: dict[str, bytes], settings: str) -> None:
        self.files, self.settings = files, settings
        self.fingerprints: dict[str, str] = {}
        self.imports: dict[str, set[str]] = {}

        # Read now, because the user may edit a file while the tests run.
        python = (name for name in files if name.endswith(".py"))
        self.code = {name: (root / name).read_text(errors="replace") for name in python}

    def imported_by(self, name: str) -> set[str]:
        if name not in self.imports:
            paths = imported_paths(name, self.code[name])
            candidates = {path + end for path in paths for end in (".py", "/__init__.py")}
            self.imports[name] = candidates & self.code.keys()
        return self.imports[name]

    def modules_of(self, test_file: str) -> set[str]:
        """The file and all that it imports from the repository, directly or not."""
        found: set[str] = set()
        pending = {test_file} & self.code.keys()
        while pending:
            name = pending.pop()
            found.add(name)
            pending |= self.imported_by(name) - found
        return found

    def of(self, test_file: str) -> list[str]:
        modules = self.modules_of(test_file)
        reads_tests = test_file.startswith(READERS_OF_TESTS)
        reads_documents = test_file.startswith("tests/manual/") or any(
            DOCUMENT_PATH.search(self.code[name]) for name in modules
        )

        def can_affect(name: str) -> bool:
            if is_document(name):
                return reads_documents
            return reads_tests or name in modules or not is_file_of_tests(name)

        return list(filter(can_affect, self.files))

    def fingerprint(self, test_file: str) -> str:
        if test_file not in self.fingerprints:
            digest = hashlib.sha256(self.settings.encode())
            for name in self.of(test_file):
                digest.update(name.encode() + self.files[name])
            self.fingerprints[test_file] = digest.hexdigest()
        return self.fingerprints[test_file]
