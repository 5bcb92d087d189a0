#!/usr/bin/env bash
# Builds the manual and the API reference as a site with search, target/site/index.html, and checks its links.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
book="$CARGO_TARGET_DIR/book" pages="$CARGO_TARGET_DIR/book/pages"

scripts/setup/require.sh python node clone conda
files="$("${PYTHON:-python3}" scripts/lint/links.py --site)"

say "building the site"
mdbook="$(tool_folder mdbook)/bin/mdbook"

# mdBook reads pages from one folder only. Copy the files there in the repository's layout, so that relative links
# work as on GitHub, and make the links of docs/SUMMARY.md relative to the root.
rm -rf "$book"
mkdir -p "$pages"
xargs --delimiter='\n' cp --parents --target-directory="$pages" <<<"$files"
sed 's|](|](docs/|; s|](docs/\.\./|](|' docs/SUMMARY.md >"$pages/SUMMARY.md"
# The README links by the repository's address, once that is set.
address="$(sed -n 's/^repository = "\(.*\)"/\1/p' core/Cargo.toml)"
sed -i -E "s,\]\($address/(blob|raw)/main/,](,g" "$pages/README.md"
cp docs/book.toml docs/site.* "$book/"
rm -rf "$CARGO_TARGET_DIR/site"
"$mdbook" build "$book"
# Each generator replaces the page that mdBook has made of its introduction.
scripts/build/reference.sh "$CARGO_TARGET_DIR/site/docs/api"
"${PYTHON:-python3}" scripts/build/api_links.py "$CARGO_TARGET_DIR/site"
"${PYTHON:-python3}" scripts/test/site_pages.py "$CARGO_TARGET_DIR/site"
# The search of Python's reference does not work in pages that are opened as files.
say "to read it, run: python3 -m http.server --bind 127.0.0.1 --directory $CARGO_TARGET_DIR/site"
