# .ci/site builds this. hooks.py adds the navigation, and the files that pages link to.
site_name: gocap
docs_dir: ../../docs
site_dir: ../../_site
use_directory_urls: false
strict: true
hooks: [hooks.py]
validation:
  omitted_files: warn
  unrecognized_links: warn
  anchors: warn
theme:
  name: material
  font: false # the theme would load its fonts from Google
  features: [navigation.sections, navigation.footer, search.highlight, content.code.copy]
plugins:
  - search:
      separator: '[\s\-.,:()`]+' # so that MaxConns finds Config.MaxConns
markdown_extensions:
  - sane_lists # keeps the numbers of steps after a code block
  - pymdownx.tasklist
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}} # GitHub's anchors
extra_css: [site.css]
extra_javascript: [site.js]
