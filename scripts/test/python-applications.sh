#!/usr/bin/env bash
# Runs celery-redbeat and dogpile.cache, from their packages, on the drop-in for redis-py.
set -euo pipefail
# shellcheck source=scripts/common.sh
source "$(dirname "$0")/../common.sh"
folder="$ROOT/python/tests/applications" site="$CARGO_TARGET_DIR/python-applications"
if ! cmp -s "$folder/requirements.txt" "$site/installed"; then
    rm -rf "$site"
    # Celery and redis-py come from the repository's environment.
    pip_install --quiet --no-deps --target "$site" -r "$folder/requirements.txt"
    cp "$folder/requirements.txt" "$site/installed"
fi
PYTHONPATH="$folder:$site" "$VENV/bin/python" -m pytest -q "$folder/check_applications.py" "$@"
