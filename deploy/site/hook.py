"""The MkDocs hook that builds the site from pages that are written for GitHub.

Files are named by their paths in the repository, so that links that leave docs/ resolve unchanged.
"""

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel
from mkdocs.structure.pages import Page

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
INDEX = "docs/README.md"
# The groups are the text and the path, which is empty for a link within the page.
LINK = re.compile(r"\[([^\[\]]*)\]\(([^)#\s]*)[^)\s]*\)")
ROW_START = re.compile(r"\s*(\||[-*]|\d+\.)\s*")
SEARCH_WORKER = re.compile(r"assets/javascripts/workers/search\.\w+\.min\.js")
# The weight of a page in the search, by the first prefix that its path has. The search leaves out
# the pages of weight 0, and those outside docs/.
SEARCH_WEIGHTS = {
    "docs/development/": 0.0,
    "docs/how-to/": 1.5,
    "docs/runbooks/": 1.5,
    "docs/reference/directives.md": 0.6,
    "docs/reference/metrics.md": 0.6,
    "docs/reference/mtactl.md": 0.6,
    "docs/reference/rest-routes.md": 0.6,
    "docs/explanation/": 0.8,
    INDEX: 0.3,
    "docs/": 1.0,
}

Navigation = list["str | dict[str, str] | dict[str, Navigation]"]

# The anchors of the page that is being rendered.
anchors: set[str] = set()


def target(page: str, link: str) -> str | None:
    """The path of what a link of `page` names, if that exists in the repository."""
    path = posixpath.normpath(posixpath.join(posixpath.dirname(page), link))
    is_inside = not path.startswith(("/", "../"))
    return path if link and is_inside and (ROOT / path).exists() else None


def navigation(index: str) -> Navigation:
    """A section for each heading of the index, with the pages that are linked below it.

    A page appears once: where its link begins a table row or list item, or else at its first link.
    """
    places: dict[str, tuple[int, str | None]] = {}
    parts = re.split(r"^(#{2,3}) +(.+)$", index, flags=re.MULTILINE)
    for number, text in enumerate(parts[3::3]):
        for link in LINK.finditer(text):
            path = target(INDEX, link[2])
            if path is None or path == INDEX or not path.endswith(".md"):
                continue
            before = text[: link.start()].rpartition("\n")[2]
            title = " ".join(link[1].replace("`", "").split())
            if not ROW_START.fullmatch(before):
                places.setdefault(path, (number, None))
            elif path not in places or places[path][1] is None:
                places.pop(path, None)
                places[path] = (number, title)

    top: Navigation = [{"Contents": INDEX}]
    chapter = top
    for number, (level, heading) in enumerate(zip(parts[1::3], parts[2::3], strict=True)):
        section: Navigation = [
            {name: path} if name else path for path, (at, name) in places.items() if at == number
        ]
        (top if level == "##" else chapter).append({heading: section})
        if level == "##":
            chapter = section
    return without_empty_sections(top)


def without_empty_sections(entries: Navigation) -> Navigation:
    kept: Navigation = []
    for entry in entries:
        if isinstance(entry, str):
            kept.append(entry)
            continue
        for title, content in entry.items():
            if isinstance(content, str):
                kept.append({title: content})
            elif below := without_empty_sections(content):
                kept.append({title: below})
    return kept


def anchor(heading: str, _separator: str) -> str:
    """The anchor that GitHub gives a heading. A repeated one gets -1, -2 and so on."""
    name = plain = re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-")
    repeats = 0
    while name in anchors:
        repeats += 1
        name = f"{plain}-{repeats}"
    anchors.add(name)
    return name


def site_file(path: str, config: MkDocsConfig) -> File:
    """The content of docs/ is at the top of the site, and other files are below source/."""
    file = File(path, str(ROOT), config.site_dir, use_directory_urls=False)
    if path.startswith("docs/"):
        file.dest_uri = file.dest_uri.removeprefix("docs/")
    else:
        file.dest_uri = f"source/{file.dest_uri}"
        file.inclusion = InclusionLevel.NOT_IN_NAV
    return file


def search_settings(path: str) -> dict[str, float | bool]:
    """What the search plugin would read from the front matter of a page."""
    weight = next((weight for start, weight in SEARCH_WEIGHTS.items() if path.startswith(start)), 0)
    return {"boost": weight} if weight else {"exclude": True}


def extend_search_worker(site: Files) -> None:
    """Appends ranking.js to the theme's search worker. Fails if the theme has renamed that."""
    (worker,) = (file for file in site if SEARCH_WORKER.fullmatch(file.src_uri))
    worker.content_string += "\n;" + (HERE / "ranking.js").read_text(encoding="utf-8")


def on_config(config: MkDocsConfig) -> None:
    config.nav = navigation((ROOT / INDEX).read_text(encoding="utf-8"))
    config.mdx_configs["toc"]["slugify"] = anchor


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """The theme's files, those of docs/, and every file that their links lead to."""
    site = Files(file for file in files if file.src_dir != config.docs_dir)
    site.append(File("iframe-worker.js", str(HERE), config.site_dir, use_directory_urls=False))
    extend_search_worker(site)
    pending = [f"docs/{file.src_uri}" for file in files if file.src_dir == config.docs_dir]
    while pending:
        path = pending.pop()
        if path in site.src_uris or not (ROOT / path).is_file():
            continue
        file = site_file(path, config)
        site.append(file)
        if file.is_documentation_page():
            links = LINK.finditer(file.content_string)
            pending.extend(filter(None, (target(path, link[2]) for link in links)))
    return site


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Replaces links to directories, which the site does not have, by their text."""
    anchors.clear()
    page.meta["search"] = search_settings(page.file.src_uri)

    def replace(link: re.Match[str]) -> str:
        path = target(page.file.src_uri, link[2])
        return link[1] if path and (ROOT / path).is_dir() else link[0]

    return LINK.sub(replace, markdown)


def on_page_content(html: str, **_: object) -> str:
    """Unescapes the bars in the code spans of tables, as GitHub does."""
    return re.sub(r"<td\b.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)
