#!/usr/bin/env bash
# Builds the documentation as a site with search, target/site/index.html, and checks its links.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
book="$CARGO_TARGET_DIR/book" pages="$CARGO_TARGET_DIR/book/pages"

for page in docs/*.md; do
    [[ "$page" == docs/SUMMARY.md ]] || grep -qF "](${page#docs/})" docs/SUMMARY.md ||
        fail "$page is not in docs/SUMMARY.md, which orders the pages of the site"
done

say "building the site (the first time mdBook as well, which takes some minutes)"
mdbook="$(tool_folder mdbook)/bin/mdbook"

# mdBook takes pages from one folder only. So that the links of GitHub hold there, too, it gets a copy
# in which every file lies where it does here; and docs/SUMMARY.md, with its links seen from the top.
rm -rf "$book"
mkdir -p "$pages"
git ls-files -z --cached --others --exclude-standard -- '*.md' '*.png' '*.svg' include bindings/c/examples docs/monitoring |
    xargs -0 cp --parents --target-directory="$pages"
sed 's|](|](docs/|; s|](docs/\.\./|](|' docs/SUMMARY.md >"$pages/SUMMARY.md"
cp docs/book.toml docs/site.* "$book/"
rm -rf "$CARGO_TARGET_DIR/site"
"$mdbook" build "$book"
"${PYTHON:-python3}" scripts/test/site_pages.py "$CARGO_TARGET_DIR/site"
say "open $CARGO_TARGET_DIR/site/index.html"
