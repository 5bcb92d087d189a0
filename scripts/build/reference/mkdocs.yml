# The API reference for Python. mkdocstrings reads the sources, so the package need not be built.
site_name: fencelock for Python
docs_dir: ../../../docs/api/python
use_directory_urls: false
strict: true
hooks: [mkdocs_pages.py]
theme:
    name: material
    font: false
validation:
    # The link to the manual leads out of this reference.
    nav: { not_found: ignore }
markdown_extensions: [pymdownx.highlight, pymdownx.superfences, { toc: { permalink: true } }]
plugins:
    - search
    - mkdocstrings:
          handlers:
              python:
                  paths: [../../../python/python]
                  options:
                      allow_inspection: false
                      docstring_options:
                          { warn_missing_types: false, returns_multiple_items: false, returns_named_value: false }
                      docstring_section_style: list
                      filters: ["!^_", "^__a?(enter|exit|call)__$"]
                      heading_level: 2
                      inherited_members: true
                      merge_init_into_class: true
                      separate_signature: true
                      show_root_heading: true
                      show_signature_annotations: true
                      show_source: false
                      signature_crossrefs: true
