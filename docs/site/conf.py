"""The settings of Sphinx for the manual's site. scripts/pages/build_site.py prepares the pages for it."""

import re
from itertools import batched, chain
from typing import Any

from docutils import nodes
from pygments.lexers.shell import BashSessionLexer
from sphinx import addnodes
from sphinx.application import Sphinx

from kvorum import __version__
from kvorum.client import Client

project = html_title = "Kvorum"
release = __version__
extensions = ["myst_parser", "sphinx.ext.autodoc", "sphinx.ext.napoleon"]
exclude_patterns = ["downloads"]

myst_heading_anchors = 6
myst_enable_extensions = ["strikethrough"]
smartquotes = False  # it would turn the two hyphens of a flag into a dash
highlight_language = "text"
# Examples may be fragments or contain "...", which the lexer of their language rejects.
suppress_warnings = ["misc.highlighting_failure", "myst.strikethrough"]

autodoc_member_order = "bysource"
autodoc_default_options = {"members": True}
autodoc_preserve_defaults = True
autoclass_content = "both"
napoleon_numpy_docstring = False
add_module_names = False
python_use_unqualified_type_names = True
python_maximum_signature_line_length = 100
toc_object_entries_show_parents = "hide"

html_theme = "furo"
html_static_path = ["static"]
html_css_files = ["site.css"]
html_js_files = ["site.js"]
html_copy_source = False
html_show_copyright = False
html_use_index = False
html_domain_indices = False


class SessionLexer(BashSessionLexer):
    """Knows only the manual's prompts, ``$`` and ``[host1]#``, so that output may begin with ``#``."""

    _ps1rgx = re.compile(r"^((?:\$|\[\w+\]#) )(.*\n?)")


def tidy_page(_app: Sphinx, page: nodes.document) -> None:
    """Adjust a page before Sphinx indexes it and resolves its links."""
    for raw in list(page.findall(nodes.raw)):
        if raw.astext().lstrip().startswith("<!--"):  # instructions for the tests must not be searchable
            raw.parent.remove(raw)
    for section in page.findall(nodes.section):
        if (slug := section.get("slug")) in section["ids"]:  # the first ID is the permalink: use GitHub's
            section["ids"].remove(slug)
            section["ids"].insert(0, slug)
    for link in page.findall(addnodes.pending_xref):
        link.attributes.pop("refspecific", None)  # look for a type only in its own module: two have `Member`
    for signature in page.findall(addnodes.desc_signature):
        if signature.get("fullname") == "AsyncClient":  # Sphinx would put the methods of its base class last
            order, body = [f"AsyncClient.{name}" for name in vars(Client)], signature.parent[-1]
            first = body.first_child_matching_class(addnodes.index)  # one precedes each method
            pairs = [*batched(body[first:], 2, strict=True)]
            pairs.sort(key=lambda pair: order.index(pair[1][0]["fullname"]))
            body[first:] = [*chain(*pairs)]


def tidy_signature(_app: Sphinx, *details: Any) -> tuple[str | None, str | None]:
    """Name the client that programs know instead of its internal base class."""
    parameters, result = details[-2:]
    return parameters and parameters.replace("core.CoreClient", "asynchronous.AsyncClient"), result


def tidy_docstring(_app: Sphinx, kind: str, *details: Any) -> None:
    """Mark indented examples as code. Drop the docstrings of modules, which list internal files."""
    lines = details[-1]
    text = re.sub(
        r"^(\S.*\n\n)(?= {4})", r"\1.. code-block:: python\n\n", "\n".join(lines), flags=re.MULTILINE
    )
    if kind in ("property", "attribute") and text.strip():
        text = f": {text}"  # an empty type, because Napoleon takes the words before the first colon for one
    lines[:] = [] if kind == "module" else text.split("\n")


_sidebars: dict[int, str] = {}


def reuse_sidebar(_app: Sphinx, name: str, _template: str, context: dict[str, Any], _page: object) -> None:
    """Render the navigation once for all pages of files at one depth, because it is most of their cost."""
    if name.startswith("files/"):
        depth = name.count("/")
        if depth not in _sidebars:
            _sidebars[depth] = context["toctree"](collapse=False, titles_only=True, includehidden=True)
        context["toctree"] = lambda **_options: _sidebars[depth]


def setup(app: Sphinx) -> None:
    """Register the additions above, to run before the handlers of Sphinx and Furo."""
    app.add_lexer("console", SessionLexer)
    app.connect("doctree-read", tidy_page, priority=400)
    app.connect("autodoc-process-docstring", tidy_docstring, priority=400)
    app.connect("autodoc-process-signature", tidy_signature)
    app.connect("html-page-context", reuse_sidebar, priority=400)
