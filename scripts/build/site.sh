#!/usr/bin/env bash
# Builds the documentation as a site with search, target/site/index.html, and checks its links.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
book="$CARGO_TARGET_DIR/book" pages="$CARGO_TARGET_DIR/book/pages"

files="$("${PYTHON:-python3}" scripts/lint/links.py --site)"

say "building the site (the first run also builds mdBook, which takes some minutes)"
mdbook="$(tool_folder mdbook)/bin/mdbook"

# mdBook reads pages from one folder only. Copy the files there in the repository's layout, so that relative links
# work as on GitHub, and make the links of docs/SUMMARY.md relative to the root.
rm -rf "$book"
mkdir -p "$pages"
xargs --delimiter='\n' cp --parents --target-directory="$pages" <<<"$files"
sed 's|](|](docs/|; s|](docs/\.\./|](|' docs/SUMMARY.md >"$pages/SUMMARY.md"
cp docs/book.toml docs/site.* "$book/"
rm -rf "$CARGO_TARGET_DIR/site"
"$mdbook" build "$book"
"${PYTHON:-python3}" scripts/test/site_pages.py "$CARGO_TARGET_DIR/site"
say "open $CARGO_TARGET_DIR/site/index.html"
