# The manual as a web site; `make docs` builds it. hook.py adds the navigation and the anchors.
site_name: Convoy
docs_dir: ../../docs
hooks: [hook.py]
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  # The theme's fonts would come from another host.
  font: false
  features: [content.code.copy, navigation.footer, search.highlight]
plugins:
  # hook.py weights the pages, and ranking.js adds stemming, stop words and synonyms.
  - search:
      # Punctuation separates words, except in the names of metrics and in numbers such as 4.7.650.
      separator: '(?:[\s\-,:;!?=/|@$#%(){}\[\]<>"''`…]|\.(?!\d)|&\w+;)+'
      fields:
        title: {boost: 3}
  - offline
extra:
  # Without a script of this name, the offline plugin loads one from another host.
  polyfills: [iframe-worker.js]
markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
