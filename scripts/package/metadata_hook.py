"""Gives a package its URLs, and a README that works on PyPI, where a relative link leads nowhere.

The source does not know where it is published, so ``KVORUM_REPOSITORY_URL`` names the repository on GitHub.
Without it, the description has neither links to the repository's files nor its images.
"""

import os
import re
from pathlib import Path
from typing import Any

from hatchling.metadata.plugin.interface import MetadataHookInterface

RELATIVE_LINK = re.compile(r"(?P<image>!?)\[(?P<text>[^\]]*)\]\((?!\w+:|#)(?P<path>[^)\s]+)\)")


class MetadataHook(MetadataHookInterface):
    """Hatchling finds this class by its base. A wheel that is built from an sdist keeps the sdist's URLs."""

    def update(self, metadata: dict[str, Any]) -> None:
        """Set the fields ``readme`` and ``urls``."""
        repository, tag = repository_url(), f"v{metadata['version']}"

        def rewrite(link: re.Match[str]) -> str:
            if not repository:
                return "" if link["image"] else link["text"]
            view = "raw" if link["image"] else "blob"
            return f"{link['image']}[{link['text']}]({repository}/{view}/{tag}/{link['path']})"

        readme = Path(self.root, "README.md").read_text("utf-8")
        metadata["readme"] = {"content-type": "text/markdown", "text": RELATIVE_LINK.sub(rewrite, readme)}
        urls = {
            "Source": repository,
            "Documentation": f"{repository}/blob/{tag}/docs/README.md",
            "Changelog": f"{repository}/blob/{tag}/CHANGELOG.md",
            "Issues": f"{repository}/issues",
        }
        metadata["urls"] = urls if repository else {}


def repository_url() -> str:
    """Return the repository's URL, or "". Raises ValueError for credentials or another form."""
    url = os.getenv("KVORUM_REPOSITORY_URL", "").strip().rstrip("/").removesuffix(".git")
    if url and not re.fullmatch(r"https://[\w.:-]+(/[\w.-]+){2}", url):
        raise ValueError("KVORUM_REPOSITORY_URL must have the form https://HOST/OWNER/REPOSITORY")
    return url
