"""Makes a site of the Markdown files, which are written to be read in the repository."""

import os
import re
from pathlib import Path

from mkdocs.exceptions import PluginError
from mkdocs.structure.files import File, InclusionLevel
from mkdocs.utils import write_file

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
DOCS = ROOT / "docs"
CODE_OR_LINK = re.compile(r"```.*?```|`[^`]*`|\]\((?!\w+:)([^)\s#]+)(#[^)\s]*)?\)", re.S)
REMOTE_RESOURCE = re.compile(r'<(?:script|link|img|iframe)\b[^>]*\b(?:src|href)="((?:https?:)?//[^"]*)')


def site_path(path):
    """Returns where the site has a file or folder of the repository."""
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix() if path != DOCS else "README.md"
    name = "repository/" + path.relative_to(ROOT).as_posix()
    return name.replace("/.", "/") + ("" if path.suffix == ".md" else ".md")


def as_markdown(path):
    """Returns a page as it is, a source file as a code block, and a folder as a list."""
    title = f"# {path.relative_to(ROOT)}\n\n"
    if path.is_dir():
        return title + "".join(f"- [{p.name}]({p.name})\n" for p in sorted(path.iterdir()) if p.suffix in (".go", ".java", ".md"))
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".md":
        return text
    return f"---\nsearch:\n  exclude: true\n---\n{title}````{path.suffix[1:]}\n{text}\n````\n"


def on_config(config):
    """Takes the navigation from the headings and tables of the manual's index."""
    config.nav = [{"Manual": "README.md"}]
    for section in as_markdown(DOCS / "README.md").split("\n## ")[1:]:
        cells = "".join(re.findall(r"^\|[^|]*", section, re.M))
        links = re.findall(r"\[(.+?)\]\((.+?)\)", cells)
        config.nav.append({section.splitlines()[0]: [site_path((DOCS / to).resolve()) for _, to in links]})


def llms_text():
    """Returns the manual's index in the format of llms.txt, with links to the pages as Markdown."""
    summary = as_markdown(ROOT / "README.md").split("\n\n")[2].replace("\n", " ")
    lines = ["# gocap", "", f"> {summary}", "", "Before you write code, read the [rules for coding assistants](assistants.md)."]
    for section in as_markdown(DOCS / "README.md").split("\n## ")[1:]:
        lines += ["", f"## {section.splitlines()[0]}", ""]
        for pages, covers in re.findall(r"^\| (.+?) \| (.+) \|$", section, re.M):
            for title, to in re.findall(r"\[(.+?)\]\((.+?)\)", pages):
                lines.append(f"- [{title}]({site_path((DOCS / to).resolve())}): {covers}")
    return "\n".join(lines) + "\n"


def on_files(files, config):
    """Adds what the pages link to outside docs, and points the links at those copies."""
    for name in ("site.css", "site.js"):
        files.append(File.generated(config, name, abs_src_path=str(HERE / name)))
    files.append(File.generated(config, "llms.txt", content=llms_text()))
    pages = sorted(DOCS.rglob("*.md"))
    for page in pages:  # relink appends to the list

        def relink(match):
            if not match[1]:
                return match[0]
            target = ((page if page.is_dir() else page.parent) / match[1]).resolve()
            if not target.exists():
                raise PluginError(f"{page}: the link {match[1]} leads nowhere")
            if not target.is_relative_to(DOCS) and target not in pages:
                pages.append(target)
            return f"]({os.path.relpath(site_path(target), Path(site_path(page)).parent)}{match[2] or ''})"

        text = as_markdown(page)
        if page.is_dir() or page.suffix == ".md":
            text = CODE_OR_LINK.sub(relink, text)
        if page.is_relative_to(DOCS):
            files.get_file_from_path(site_path(page)).content_string = text
        else:
            files.append(File.generated(config, site_path(page), content=text, inclusion=InclusionLevel.NOT_IN_NAV))


def on_page_markdown(markdown, page, config, files):
    """Keeps each page's Markdown beside its HTML, for the links of llms.txt."""
    write_file(markdown.encode(), os.path.join(config.site_dir, page.file.src_uri))


def on_page_content(html, page, config, files):
    """Makes each table row a paragraph for the search, whose excerpts would otherwise mix rows."""
    return html.replace("<tr>", "<tr><p>").replace("</tr>", "</p></tr>")


def on_post_page(output, page, config):
    """Undoes on_page_content, and fails the build if a page would load something from another host."""
    remote = REMOTE_RESOURCE.search(output)
    if remote:
        raise PluginError(f"{page.file.src_uri} loads {remote[1]} from another host")
    return output.replace("<tr><p>", "<tr>").replace("</p></tr>", "</tr>")
