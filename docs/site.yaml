# Zensical's settings for `make site`. stage_site.py adds the navigation, and copies this file into build/manual.
site_name: cronstable
site_description: A cron daemon whose replicas agree on who runs each occurrence
docs_dir: pages
site_dir: html
use_directory_urls: false

theme:
  # System fonts need no request to another host.
  font: false
  icon: {logo: lucide/clock}
  features: [content.code.copy, navigation.footer, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default}
    - {media: "(prefers-color-scheme: dark)", scheme: slate}

markdown_extensions:
  - pymdownx.escapeall
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - tables
  - toc: {permalink: true}
