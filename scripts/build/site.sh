#!/usr/bin/env bash
# Builds the documentation as a site with search, target/site/index.html, and checks its links.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
book="$CARGO_TARGET_DIR/book" pages="$CARGO_TARGET_DIR/book/pages"

files="$("${PYTHON:-python3}" scripts/lint/links.py --site)"

say "building the site (the first time mdBook as well, which takes some minutes)"
mdbook="$(tool_folder mdbook)/bin/mdbook"

# mdBook takes pages from one folder only. So that the links of GitHub hold there, too, it gets a copy
# in which every file lies where it does here; and docs/SUMMARY.md, with its links seen from the top.
rm -rf "$book"
mkdir -p "$pages"
xargs --delimiter='\n' cp --parents --target-directory="$pages" <<<"$files"
sed 's|](|](docs/|; s|](docs/\.\./|](|' docs/SUMMARY.md >"$pages/SUMMARY.md"
cp docs/book.toml docs/site.* "$book/"
rm -rf "$CARGO_TARGET_DIR/site"
"$mdbook" build "$book"
"${PYTHON:-python3}" scripts/test/site_pages.py "$CARGO_TARGET_DIR/site"
say "open $CARGO_TARGET_DIR/site/index.html"
