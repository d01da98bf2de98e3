"""A Markdown extension for references to files outside of docs/. Pages use relative links, which also work on GitHub."""

import os
import re
from pathlib import Path

from markdown import Extension
from markdown.preprocessors import Preprocessor
from zensical.extensions.context import ContextPreprocessor

ROOT = Path(__file__).resolve().parents[2]
PARENT_LINK = re.compile(r"(?<=\]\()\.\./[^)#]*")
README_TABLE = re.compile(r"<!-- table of README.md: (.+) -->")


class RepositoryLinks(Extension):
    def extendMarkdown(self, md):
        # With this priority, it runs after code blocks are set aside and before HTML comments are.
        md.preprocessors.register(Rewriter(md), "repository_links", 22)


class Rewriter(Preprocessor):
    def run(self, lines):
        context = ContextPreprocessor.from_markdown(self.md)
        folder = (ROOT / "docs" / context.page.path).parent
        text = PARENT_LINK.sub(lambda link: resolve_link(link[0], folder, context.config["repo_url"]), "\n".join(lines))
        return README_TABLE.sub(lambda comment: read_table(comment[1]), text).split("\n")


def resolve_link(link, folder, repository):
    """Returns the address on GitHub for a file outside of docs/. Other links stay as they are, and lychee checks them."""
    target = (folder / link).resolve()
    if target.is_relative_to(ROOT / "docs") or not target.exists():
        return link
    view = "tree" if target.is_dir() else "blob"
    return f"{repository}/{view}/main/{os.path.relpath(target, ROOT)}"


def read_table(heading):
    """Returns the first table below a heading of the README, so that its figures have one source."""
    _, _, section = (ROOT / "README.md").read_text(encoding="utf-8").partition(f"\n## {heading}\n")
    table = re.search(r"(^\|.*\n)+", section, re.MULTILINE)
    if not table:
        raise ValueError(f'README.md must have a table below the heading "{heading}"')
    return table[0]
